"""Parts of the CronJob controller: the times of a schedule (schedule.py)."""
