"""Reads all that a small server holds, and compares two of them. It shares no code with `annulus verify`."""

import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from .connection import Connection, Refusal

# Each fact has a path, such as the database, the key, "field" and the name of the field.
Facts = dict[tuple[Any, ...], Any]
# Redis 6 replicates and tells times as durations. This is far less than the hour between two long times.
DRIFT_MS_MAX = 300_000


class Scope(NamedTuple):
    """What both servers can know."""

    # Redis 6 lacks exact times, functions, and the counters of streams.
    is_redis_6: bool
    # A stream of changes lacks consumers that have got nothing, and how many entries a group has read.
    is_replicated: bool


def pairs(items: list[Any]) -> dict[Any, Any]:
    return dict(zip(items[::2], items[1::2], strict=True))


def registers(sketch: bytes) -> dict[int, int]:
    """The registers of a HyperLogLog that are not 0, whatever its encoding and its cached estimate."""
    values: list[int] = []
    if sketch[4] == 0:
        for first in range(16, len(sketch), 3):
            values += [int.from_bytes(sketch[first : first + 3], "little") >> shift & 63 for shift in (0, 6, 12, 18)]
    else:
        codes = iter(sketch[16:])
        for code in codes:
            if code & 128:
                values += [(code >> 2 & 31) + 1] * ((code & 3) + 1)
            else:
                values += [0] * (((code & 63) << 8 | next(codes) if code & 64 else code) + 1)
    return {place: value for place, value in enumerate(values) if value}


def facts_of_stream(stream: dict[bytes, Any], scope: Scope) -> Facts:
    counters = [] if scope.is_redis_6 else [b"entries-added", b"max-deleted-entry-id"]
    facts: Facts = {(name,): stream[name] for name in [b"last-generated-id", *counters]}
    facts |= {("entry", entry): fields for entry, fields in stream[b"entries"]}
    for group in map(pairs, stream[b"groups"]):
        path = ("group", group[b"name"])
        facts[path] = group[b"last-delivered-id"]
        facts |= {(*path, "pending", entry): (owner, count) for entry, owner, _, count in group[b"pending"]}
        if not scope.is_replicated:
            facts[*path, "consumers"] = [pairs(consumer)[b"name"] for consumer in group[b"consumers"]]
            facts[*path, "read"] = None if scope.is_redis_6 else group[b"entries-read"]
    return facts


def facts_of_hash(server: Connection, key: bytes) -> Facts:
    fields = pairs(server.ask("HGETALL", key))
    facts: Facts = {("field", field): value for field, value in fields.items()}
    try:
        times = server.ask("HPEXPIRETIME", key, "FIELDS", len(fields), *fields) if fields else []
    except Refusal as refusal:
        if "unknown command" not in str(refusal):
            raise
        return facts
    return facts | {("field", field, "expires"): at for field, at in zip(fields, times, strict=True) if at != -1}


def facts_of_value(server: Connection, key: bytes, scope: Scope) -> Facts:
    match server.ask("TYPE", key):
        case b"none":
            return {}
        case b"string":
            value = server.ask("GET", key)
            return {("string",): registers(value) if value.startswith(b"HYLL") else value}
        case b"hash":
            return facts_of_hash(server, key)
        case b"list":
            return {("element", place): it for place, it in enumerate(server.ask("LRANGE", key, 0, -1))}
        case b"set":
            return {("member", member): True for member in server.ask("SMEMBERS", key)}
        case b"zset":
            scores = pairs(server.ask("ZRANGE", key, 0, -1, "WITHSCORES"))
            return {("score", member): float(score) for member, score in scores.items()}
        case _:
            return facts_of_stream(pairs(server.ask("XINFO", "STREAM", key, "FULL", "COUNT", 0)), scope)


def keys_of(server: Connection) -> Iterator[tuple[int, bytes]]:
    """Each key comes while its database is selected."""
    for database in range(16):
        [reply] = server.send([["SELECT", database]])
        if "cluster mode" in str(reply) or "out of range" in str(reply):
            return
        assert reply == b"OK", reply
        for key in server.ask("KEYS", "*"):
            # A finished import leaves its positions for some seconds.
            if database or not key.startswith(b"annulus:follow:") or server.ask("TTL", key) == -1:
                yield database, key


def contents(ports: list[int], scope: Scope) -> Facts:
    """The facts of all shards of a server, in which nothing is written or expires meanwhile."""
    facts: Facts = {}
    for port in ports:
        with Connection(port) as server:
            for database, key in keys_of(server):
                own = facts_of_value(server, key, scope)
                if own and (ms := server.ask("PTTL" if scope.is_redis_6 else "PEXPIRETIME", key)) != -1:
                    own["expires",] = ms + int(time.time() * 1000) * scope.is_redis_6
                facts |= {(database, key, *path): value for path, value in own.items()}
            for library in [] if scope.is_redis_6 else map(pairs, server.ask("FUNCTION", "LIST", "WITHCODE")):
                facts["library", library[b"library_name"], library[b"library_code"]] = True
    return facts


def differences(other: Facts, annulus: Facts, scope: Scope) -> list[str]:
    """One line for each key that differs."""
    lines: dict[object, str] = {}
    for path in other | annulus:
        theirs, ours = other.get(path), annulus.get(path)
        may_drift = scope.is_redis_6 and path[-1] == "expires"
        if theirs != ours and not (may_drift and theirs and ours and abs(theirs - ours) <= DRIFT_MS_MAX):
            lines.setdefault(path[:2], f"{path!r:.200}: {theirs!r:.80} in the other server, {ours!r:.80} in Annulus")
    return list(lines.values())
