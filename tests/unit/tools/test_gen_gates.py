"""Goal: a feature gate cannot be on without a verdict. Method: made-up gates; tests/tidy runs the real ones."""

from tools.gen_gates import Verdict, problems
from tools.gen_gates.upstream import Gate


def test_missing_stale_and_unfounded_verdicts_are_reported() -> None:
    gates = dict.fromkeys(("Known", "New", "Vague", "Untested"), Gate(True, "Beta")) | {"Off": Gate(False, "Alpha")}
    verdicts = {
        "Known": Verdict("implemented", "tests/unit/tools/test_gen_gates.py unfounded_verdicts"),
        "Off": Verdict("internal", "a cache"),
        "Vague": Verdict("different", ""),
        "Untested": Verdict("implemented", "tests/conftest.py test_that_is_gone"),
    }
    assert [each.split()[0] for each in problems(gates, verdicts)] == ["New", "Off", "Vague", "Untested"]
