"""Communication with the other members: addresses, admission of senders, and message exchange."""
