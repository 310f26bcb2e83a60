"""The commands that Flo answers differently from Redis."""

from tests.resp.comparison import SPREAD

# The reason, then commands with the beginning of Flo's last reply.
DIFFERENCES = {
    "an expiry is 64 bits of nanoseconds, which end in the year 2554": [
        ("SET a 1 EXAT 99999999999; EXPIRETIME a", ":18446744074"),
    ],
    "a key whose time is over is never stored": [
        ("WATCH a; SET a 1 PXAT 1; MULTI; EXEC", "*0"),
    ],
    "databases live in different partitions": [
        ("MULTI; SELECT 1", "-CROSSSLOT"),
        ("MULTI; FLUSHALL", "-CROSSSLOT"),
        ("WATCH a; SELECT 1; MULTI; EXEC", "-CROSSSLOT"),
        ("COPY a b DB 1", "-CROSSSLOT"),
        ("SWAPDB 0 1", "-ERR 'SWAPDB' is not served"),
    ],
    "a name selects a namespace, whose keys are spread and follow Flo's rules": [
        (f"SELECT {SPREAD}", "+OK"),
        (f"SELECT {SPREAD}; MSETNX a 1 b 1 c 1 d 1 e 1", "-CROSSSLOT"),
        (f"SELECT {SPREAD}; MULTI; KEYS *", "-CROSSSLOT"),
        (f"SELECT {SPREAD}; FLUSHDB", "-ERR FLUSHDB empties numbered databases only"),
        (f"SELECT {SPREAD}; GET ''", "-ERR the key is empty"),
    ],
    "a partition encodes all replies of a transaction at once": [
        ("MULTI; HELLO 3", "-ERR Command not allowed"),
        ("MULTI; CLIENT REPLY OFF", "-ERR Command not allowed"),
    ],
    "confirmations are messages, which Redis puts inside the reply of EXEC": [
        ("MULTI; SUBSCRIBE a b", "-ERR Command not allowed"),
        ("MULTI; UNSUBSCRIBE", "-ERR Command not allowed"),
    ],
    "clients use these additions of Redis 7.2": [
        ("ZADD z 5 a; ZRANK z a WITHSCORE", "*2\r\n:0\r\n$1\r\n5"),
        ("ZADD z 5 a 6 b; ZREVRANK z a WITHSCORE", "*2\r\n:1\r\n$1\r\n5"),
        ("CLIENT SETINFO LIB-NAME mine", "+OK"),
        ("CLIENT NO-TOUCH ON", "+OK"),
    ],
    "a key that only the elements name could live in another partition": [
        (f"SELECT {SPREAD}; SORT s BY w*", "-CROSSSLOT the keys of the pattern 'w*'"),
        (f"SELECT {SPREAD}; SORT_RO {{a}}s GET {{b}}*", "-CROSSSLOT the keys of the pattern"),
    ],
    "PFCOUNT is a read, so it does not store its count in the value": [
        ("PFADD p a; PFCOUNT p; GETBIT p 120", ":1"),
        ("EVAL_RO \"return redis.call('pfcount', 'p')\" 0", ":0"),
        ("PFADD p a; WATCH p; PFCOUNT p; MULTI; EXEC", "*0"),
    ],
    "a search finds all members in its area, also those on the edge of the map": [
        ("GEOADD g 180 0 a; GEORADIUS g 179.9999 0 1 km", "*1"),
    ],
    "a number below the range of a field saturates at its minimum": [
        (f"BITFIELD b OVERFLOW SAT SET i8 0 {-(2**63)}; BITFIELD b GET i8 0", "*1\r\n:-128"),
    ],
    "fields and members are in the order of their digests": [
        ("HSET h b 2 a 1; HVALS h", "*2\r\n$1\r\n1"),
        ("SADD s 1 2 3; SMEMBERS s", "*3\r\n$1\r\n2"),
    ],
    "NUL separates namespace and key": [("SET a\0b 1", "-ERR the key contains a NUL")],
    "scores are ordered by their bytes, so there is one zero": [
        ("ZINCRBY z -0 a", "$1\r\n0"),
        ("ZADD z 0 a; ZUNION 1 z WEIGHTS -1 WITHSCORES", "*2\r\n$1\r\na\r\n$1\r\n0"),
    ],
    "inputs, work and quotations in errors have limits": [
        (f"GET {'k' * 4086}", "-ERR the key has 4086 bytes"),
        (f"KEYS {'k' * 4097}", "-ERR the pattern has 4097 bytes"),
        (f"CLIENT SETNAME {'k' * 513}", "-ERR Client names can have at most 512"),
        (f"EXPIRE a 1 {'k' * 129}", f"-ERR Unsupported option {'k' * 128}\r\n"),
        ("SETRANGE a 16777216 x", "-ERR the value has 16777217 bytes"),
        ("ZADD z 1 a; ZRANDMEMBER z -2000001", "-ERR too many elements"),
        (f"MULTI; {'INCRBYFLOAT a 1e-4900;' * 480} EXEC", "-ERR not run: too much data"),
    ],
    "a cursor of SCAN names a position that the nodes keep": [
        ("SCAN ''", "-ERR invalid cursor"),
        ("SCAN 18446744073709551615", "-ERR invalid cursor"),
    ],
    "there are no HELP subcommands": [
        ("CLIENT X", "-ERR unknown subcommand 'X'. Try COMMAND DOCS"),
    ],
    "of these commands only one subcommand is served": [
        (name, f"-ERR '{name}' is not served")
        for name in ("OBJECT", "MEMORY", "SLOWLOG", "FUNCTION", "MODULE")
    ],
    "without API keys any password is right": [("AUTH any", "+OK")],
    "data is stored in other structures": [
        ("SET a 1; OBJECT ENCODING a", "$3\r\nraw"),
        ("HSET h a 1; OBJECT ENCODING h", "$9\r\nhashtable"),
        ("SET a 1; MEMORY USAGE a", ":58"),
    ],
}
