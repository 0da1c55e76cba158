"""Reads metrics as Prometheus would."""

from contextlib import closing
from http.client import HTTPConnection

from prometheus_client.parser import text_string_to_metric_families


def parse(text):
    """Each value by "NAME LABEL...", without raftd_ and the labels that all have."""
    found = {}
    for family in text_string_to_metric_families(text):
        for name, labels, value, *_ in family.samples:
            del labels["node"], labels["cluster_id"]
            key = " ".join([name.removeprefix("raftd_"), *labels.values()])
            assert key not in found
            found[key] = value
    return found


def get(address, path):
    """Status and text; 0 if nobody listens."""
    with closing(HTTPConnection(address, timeout=60)) as connection:
        try:
            connection.request("GET", path)
        except ConnectionRefusedError:
            return 0, ""
        response = connection.getresponse()
        return response.status, response.read().decode()
