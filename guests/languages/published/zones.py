"""dateutil 2.6.1 caches the lookups of an iCalendar time zone in two lists, without a lock (issue 428)."""

import io
import sys
import threading
from datetime import datetime, timedelta

from dateutil import tz

CALENDAR: str = """BEGIN:VTIMEZONE
TZID:Paris
BEGIN:STANDARD
DTSTART:20161030T030000
TZOFFSETFROM:+0200
TZOFFSETTO:+0100
END:STANDARD
BEGIN:DAYLIGHT
DTSTART:20170326T020000
TZOFFSETFROM:+0100
TZOFFSETTO:+0200
END:DAYLIGHT
END:VTIMEZONE
"""
ZONE = tz.tzical(io.StringIO(CALENDAR)).get()
# The first lookup fills the caches of `rrule`, where two threads could deadlock through another bug.
datetime(2018, 1, 1, tzinfo=ZONE).utcoffset()
wrong: list[datetime] = []


def convert(month: int, hours: int) -> None:
    for minute in range(400):
        time = datetime(2017, month, 1, 0, minute % 7, tzinfo=ZONE)
        if time.utcoffset() != timedelta(hours=hours):
            wrong.append(time)


threads = [threading.Thread(target=convert, args=pair) for pair in [(1, 1), (7, 2)]]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
sys.exit(1 if wrong else 0)
