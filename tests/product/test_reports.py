"""A failure leaves its report in a file."""

import pytest

from tests.product.reports import Report


@pytest.mark.parametrize("kind", [TimeoutError, pytest.fail.Exception])
def test_a_failure_is_saved_and_names_its_file(tmp_path, kind):
    report = Report(7, tmp_path / "reports")
    report.add("the whole example")
    with pytest.raises(kind) as failure, report.saving_errors():
        raise kind("no leader")
    assert "the whole example" in report.path.read_text()
    assert "no leader" in report.path.read_text()
    assert str(report.path) in failure.exconly()


def test_a_success_leaves_no_file(tmp_path):
    with Report(7, tmp_path / "reports").saving_errors():
        pass
    assert not any(tmp_path.iterdir())
