"""Mutations of large results that are read in pages."""

from raftd.state_machine.kv import listings
from tests.simulation.mutations import mutation
from tests.simulation.stories.listings import keys_change_during_a_large_read as story


@mutation("the pages of a large result have the newest versions of its keys", story=story)
def listing_reads_newest(patches):
    newest = (
        "json_each(?) AS listed LEFT JOIN events AS old ON old.id = listed.value LEFT JOIN events"
        " ON events.id = (SELECT event FROM items WHERE items.key = old.key)"
    )
    patches.set(listings, "_LISTED", newest)


@mutation("a large result leaves out the versions that were trimmed", story=story)
def listing_skips_trimmed(patches):
    patches.set(listings, "_LISTED", listings._LISTED.replace("LEFT", "CROSS"))
