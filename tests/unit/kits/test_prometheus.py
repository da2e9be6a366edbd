"""Goal: counters and histograms give valid and bounded text. Method: values are recorded, and the text is read."""

from pathlib import Path

from knarr.kits.process_metrics import certificate_expiry
from knarr.kits.prometheus import SERIES_MAX, Counter, Histogram, exponential_buckets, render_text

from tests.support.scrapes import Scrape


def test_a_bucket_includes_its_bound_and_all_lower_buckets() -> None:
    histogram = Histogram("t", "Help.", exponential_buckets(0.5, 2, 2), "a")
    for value in (0.25, 0.5, 0.75, 8):
        histogram.observe(value, '"\n')
    assert render_text([histogram.family()]).splitlines()[2:] == [
        r't_bucket{a="\"\n",le="0.5"} 2',
        r't_bucket{a="\"\n",le="1"} 3',
        r't_bucket{a="\"\n",le="+Inf"} 4',
        r't_sum{a="\"\n"} 9.5',
        r't_count{a="\"\n"} 4',
    ]


def test_a_series_without_labels_starts_at_zero() -> None:
    metrics = (Counter("c", "Help."), Histogram("h", "Help.", ()), Counter("labelled", "Help.", "a"))
    lines = render_text(each.family() for each in metrics).splitlines()
    assert [line for line in lines if line[0] != "#"] == ["c 0", 'h_bucket{le="+Inf"} 0', "h_sum 0", "h_count 0"]


def test_values_beyond_the_limit_of_series_are_counted_together() -> None:
    counter = Counter("t", "Help.", "a")
    for number in range(3 * SERIES_MAX):
        counter.increment(str(number))
    scrape = Scrape(render_text([counter.family()]))
    assert len(scrape.samples) == SERIES_MAX + 1 and scrape.total("t", a="") == 2 * SERIES_MAX


def test_an_unusable_certificate_counts_as_expired(tmp_path: Path) -> None:
    (tmp_path / "damaged.crt").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    (tmp_path / "missing.crt").symlink_to("nowhere")
    assert certificate_expiry(tmp_path) == {"damaged": 0, "missing": 0}
