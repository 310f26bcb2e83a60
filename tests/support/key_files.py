"""Files with one key, as people write them and editors save them."""

from itertools import product

KEY, OTHER = b"0123456789abcdef" * 4, b"fedcba9876543210" * 4
COMMENT = b"# Managed by Ansible, do not edit by hand"
_LAYOUTS = ("{0}", "{1}\n{0}", "{0}\n{1}", "\n  {1}\n\n {0} \n", "# clé\n#\n{0}")
_ENCODINGS = (("", "cp1252"), *product(["\ufeff"], ["utf-8", "utf-16-le", "utf-16-be"]))


def saved_forms(key):
    texts = [each.format(key.decode(), COMMENT.decode()) for each in _LAYOUTS]
    return [
        (mark + text + last).replace("\n", end).encode(encoding)
        for text, last, end, (mark, encoding) in product(
            texts, ("", "\n"), ("\n", "\r\n"), _ENCODINGS
        )
    ]
