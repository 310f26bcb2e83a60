"""A renamed test file must not change its tier unnoticed."""

from tests.support.tiers import EXTENDED_ONLY, QUICK_ONLY, TESTS


def test_the_tiers_name_only_existing_files():
    for folder, names in (*QUICK_ONLY.items(), *EXTENDED_ONLY.items()):
        assert (TESTS / folder).is_dir()
        for name in names.split():
            assert (TESTS / folder / f"test_{name}.py").is_file()
