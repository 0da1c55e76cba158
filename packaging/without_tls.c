/* Without TLS, nng 1.11 lacks this one function, and pynng's extension would not load. */
#include <nng/nng.h>
#include <nng/supplemental/tls/tls.h>

int nng_tls_config_psk(nng_tls_config *config, const char *identity, const uint8_t *key, size_t size)
{
	return NNG_ENOTSUP;
}
