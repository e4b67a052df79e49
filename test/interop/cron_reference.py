"""Print random schedules with the ticks that croniter computes, for test/t/jobs/301_cron_croniter.pl.

Usage: cron_reference.py SEED COUNT. A line has the schedule, the zone, an instant and five ticks.

zklock differs from croniter on purpose in these cases, which are translated or left out:
- "$" is croniter's "l".
- A day field that begins with "*" makes both day fields match, which is day_or=False.
- A day field that lists all values is not "*" in zklock.
- The rules for clock changes differ, so croniter counts in wall-clock time, away from them.
"""

import random
import sys
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

from croniter import CroniterBadDateError, croniter

MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split()
WEEKDAYS = "sun mon tue wed thu fri sat".split()
ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kathmandu", "Australia/Lord_Howe"]


def field(rng: random.Random, low: int, high: int, names: list[str]) -> tuple[str, set[int]]:
    """Return the text of a random field, and its values."""

    def spell(value: int) -> str:
        if value - low < len(names) and rng.random() < 0.4:
            return rng.choice([str.lower, str.upper])(names[value - low])
        return str(value)

    if rng.random() < 0.35:
        return "*", set(range(low, high + 1))
    items, values = [], set()
    for _ in range(rng.choice([1, 1, 1, 2, 3])):
        first, last = sorted(rng.sample(range(low, high + 1), 2))
        step = rng.randint(2, high)
        text, matches = rng.choice([
            (spell(first), range(first, first + 1)),
            (spell(last), range(last, last + 1)),
            (f"{spell(first)}-{spell(last)}", range(first, last + 1)),
            (f"{spell(first)}-{spell(last)}/{step}", range(first, last + 1, step)),
            (f"*/{step}", range(low, high + 1, step)),
        ])
        items.append(text)
        values.update(matches)
    return ",".join(items), values


def next_tick(reference: croniter, after: datetime) -> datetime:
    """Ask croniter again at each 1 March: version 1.3.5 can jump over it on its way to 30 February."""
    tick = reference.get_next(datetime, start_time=after)
    for year in range(after.year, tick.year + 1):
        before_march = datetime(year, 3, 1) - timedelta(seconds=1)
        if after < before_march < tick:
            tick = min(tick, reference.get_next(datetime, start_time=before_march))
    return tick


def case(rng: random.Random) -> str | None:
    """Return one line, or None if the random case cannot be compared."""
    minute, hour, month = field(rng, 0, 59, [])[0], field(rng, 0, 23, [])[0], field(rng, 1, 12, MONTHS)[0]
    (day, days), (weekday, weekdays) = field(rng, 1, 31, []), field(rng, 0, 7, WEEKDAYS)
    if (day != "*" and len(days) == 31) or (weekday != "*" and len({d % 7 for d in weekdays}) == 7):
        return None
    special = rng.random()
    if special < 0.05:
        day = "$"
    elif special < 0.1:
        day, weekday = "*", f"{rng.choice(WEEKDAYS)}#{rng.randint(1, 5)}"
    schedule = " ".join([minute, hour, day, month, weekday])
    zone = ZoneInfo(rng.choice(ZONES))
    times = [datetime(2010, 1, 1) + timedelta(seconds=rng.randrange(30 * 365 * 86400))]
    either = not day.startswith("*") and not weekday.startswith("*")
    reference = croniter(schedule.replace("$", "l"), day_or=either)
    try:
        for _ in range(5):
            times.append(next_tick(reference, times[-1]))
    except CroniterBadDateError:
        return None
    margin = timedelta(hours=3)
    if any(zone.utcoffset(t - margin) != zone.utcoffset(t + margin) for t in times):
        return None
    after, *ticks = (str(int(t.replace(tzinfo=zone).timestamp())) for t in times)
    return f"{schedule}\t{zone.key}\t{after}\t{{{','.join(ticks)}}}"


def main() -> None:
    rng = random.Random(int(sys.argv[1]))
    left = int(sys.argv[2])
    while left > 0:
        line = case(rng)
        if line is not None:
            print(line)
            left -= 1


if __name__ == "__main__":
    main()
