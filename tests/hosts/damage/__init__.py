"""Tests that a host whose status is OK would return after a reboot: `make test-lab LAB=damage`.

advice.py    runs the commands that the findings suggest, and checks that they do no harm
cluster.py   sets up the cluster, and checks that a host works
damages.py   lists the possible damages of a host, and chooses among them
trial.py     applies one damage, and decides whether the status was truthful
"""
