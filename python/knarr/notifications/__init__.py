"""Notifies the cluster's owner about a fault: when the fault proves lasting, then daily, and when it ends.

This package does not decide what a fault is. It takes the whole verdict from `status/`. Start reading at check.py.

    verdict --> faults.py --> watch.py --> incidents.py --> ledger.py --> formats.py --> transport.py
                keys and      how long     what to say      what was      for each       HTTP, or a
                relations     it lasts                      said          service        command

All but check.py, peers.py, receivers.py and transport.py are pure. Durations are counted on the monotonic clock and
passed between masters as ages, so no wall clock decides anything.
"""
