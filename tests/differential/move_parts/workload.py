"""Writes random commands of all types. A server refuses those that it lacks, which does no harm."""

import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from random import Random

from .connection import Command, Connection, Refusal, Word
from .servers import TAGS

# An expiry time is at most so far away, or a whole number of hours.
SHORT_MS_MAX = 1500
DATABASES = [0, 0, 0, 1, 15]


def forms(text: str) -> list[list[str]]:
    return [form.split() for line in text.strip().splitlines() for form in line.split(";")]


# `@type` is a key, `$name` is one of `Workload.word`, and `A|B` is a choice, which may be empty. Left out is what
# Redis does not replicate: reading the history of a consumer, and a BITFIELD that fails but extends its string.
GROWING = forms("""
SET @string $value; SET @string $value PX $ms; INCRBY @number $index; SETBIT @string $offset 1
HSET @hash $name $value $name $value $name $value; RPUSH @list $value $name $name; SADD @set $name $name $count
ZADD @zset $score $name $score $name; XADD @stream * $name $value; XGROUP CREATE @stream $group 0 MKSTREAM
XREADGROUP GROUP $group $name COUNT $count STREAMS @stream >; PFADD @sketch $name $value; HSET @record $name $value
""")
COMMON = forms("""
SET @string $value NX|XX|KEEPTTL|GET; SET @string $value EX $s; SET @string $value PXAT $at; SETEX @string $s $value
PSETEX @string $ms $value; SETNX @string $value; GETSET @string $name; GETDEL @string; GETEX @string PX $ms
GETEX @string PERSIST; MSET|MSETNX @string $value @string $value; MSETEX 2 @string $value @string $name PX $ms
SET @string $value IFEQ|IFNE $name; DELIFEQ @string $name; DELEX @string IFEQ|IFNE $name; APPEND @string $value
SETRANGE @string $offset $name; INCR|DECR @number; INCRBYFLOAT @number 0.1|-2.5|1e3; BITOP NOT @string @string
BITOP AND|OR|XOR|DIFF|DIFF1|ANDOR|ONE @string @string @string
BITFIELD @string OVERFLOW WRAP|SAT INCRBY i5|u9 $offset $offset
DEL|UNLINK @any @any; RENAME|RENAMENX @any @any; COPY @any @any REPLACE|; PERSIST @any; EXISTS @any; PUBLISH news $name
PEXPIRE @any $ms; PEXPIRE @any $ms NX|XX|GT|LT; EXPIRE @any $s; PEXPIREAT @any $at
PEXPIREAT @any 1|253402300800000; RESTORE @any 0|$ms $payload REPLACE; RESTORE @any $at $payload REPLACE ABSTTL
HSET @hash $many; HSETNX|HMSET @hash $name $value; HDEL @hash $name $name; HINCRBY @hash count $index
HINCRBYFLOAT @hash count|sum 0.1|3; HGETDEL @hash FIELDS 2 $name $name
LPUSH|LPUSHX|RPUSHX @list $value; RPUSH @list $many; LPOP|RPOP @list $count|; LSET @list $index $value
LINSERT @list BEFORE|AFTER $name $value; LREM @list $index $name; LTRIM @list 0|1 -2; RPOPLPUSH @list @list
LMOVE @list @list LEFT|RIGHT LEFT|RIGHT; LMPOP 2 @list @list LEFT|RIGHT COUNT $count; BLPOP|BRPOP @list 0.01
SORT @list|@set BY nosort STORE @list; SORT @integers DESC| LIMIT 0 9 STORE @list
SADD @set|@integers $many; SADD @integers $offset $index; SREM @set $name; SPOP @set|@integers $count|
SMOVE @set @set $name; SUNIONSTORE|SINTERSTORE|SDIFFSTORE @set @set @set|@integers
ZADD @zset $many; ZADD @zset NX|XX|GT|LT|INCR $score $name; ZINCRBY @zset $score $name; ZREM @zset $name
ZPOPMIN|ZPOPMAX @zset $count|; ZMPOP 2 @zset @zset MIN|MAX; BZPOPMIN @zset 0.01; ZREMRANGEBYRANK @zset 0 0|1
ZREMRANGEBYSCORE @zset $score $score; ZRANGESTORE @zset @zset 0 $index; ZDIFFSTORE @zset 2 @zset @zset
ZUNIONSTORE|ZINTERSTORE @zset 2 @zset @zset|@set WEIGHTS 2 0.5 AGGREGATE SUM|MIN|MAX
GEOADD @places $index $index $name; GEOSEARCHSTORE @places @places FROMLONLAT 0 0 BYRADIUS 300 km
PFADD @sketch $many; PFCOUNT @sketch; PFMERGE @sketch @sketch @sketch
XADD @stream NOMKSTREAM| MAXLEN ~|= $count * $name $value; XADD @stream MAXLEN ~ $count LIMIT 0|1|100 * $name $value
XADD @stream MINID ~|= $id * a 1 b 2; XTRIM @stream MAXLEN ~|= $count; XTRIM @stream MINID ~ $id LIMIT 100
XDEL @stream $id; XACK @stream $group $id; XSETID @stream 9000000000000-5; XGROUP SETID @stream $group 0|$id
XGROUP CREATECONSUMER|DELCONSUMER @stream $group $name; XGROUP DESTROY @stream $group
XREADGROUP GROUP $group $name NOACK| STREAMS @stream >; XCLAIM @stream $group $name 0 $id JUSTID|FORCE|
XAUTOCLAIM @stream $group $name 0 0 COUNT $count; XDELEX @stream KEEPREF|DELREF|ACKED IDS 1 $id
XACKDEL @stream $group KEEPREF|DELREF|ACKED IDS 1 $id; XTRIM @stream MAXLEN $count KEEPREF|DELREF|ACKED
""")
OF_FIELD_TIMES = forms("""
HPEXPIRE @hash $ms FIELDS 3 $name $name count; HEXPIRE @hash $s NX|XX|GT|LT FIELDS 2 $name $name
HPEXPIREAT @hash $at|1 FIELDS 2 $name $name; HPERSIST @hash FIELDS 2 $name $name; HGETEX @hash PX $ms FIELDS 1 $name
HGETEX @hash PERSIST FIELDS 1 $name; HSETEX @hash FNX|FXX| PX $ms FIELDS 1 $name $value
HSETEX @hash KEEPTTL FIELDS 1 $name $value; HEXPIRE @record 7200 FIELDS 3 $name $name $name
""")
OF_DATABASES = forms("MOVE @any $database; COPY @any @any DB $database REPLACE")
TYPES = ["string", "number", "hash", "list", "set", "integers", "zset", "places", "sketch", "stream"]
NAMES: list[Word] = ["", "one", "two", "PX", "7", "007", b"\xff\x00\r\n", "long" * 20]
# Around these lengths, the encodings of Redis change.
LENGTHS = [63, 64, 65, 127, 4095, 4096, 8192, 16377, 16378, 16379, 70000]
SCRIPT = "redis.call('INCR', KEYS[1]) return redis.pcall(unpack(ARGV))"
LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function(keys) return redis.call('INCRBY', keys[1], {1}) end)"


@dataclass
class Workload:
    random: Random
    port_of: Callable[[str], int]
    # Each command and its reply are added to this file.
    log: Path
    has_field_times: bool
    has_databases: bool
    has_swaps: bool
    # Steps with any of these words are not sent.
    without: list[str]
    sent: int = 0
    refused: int = 0

    def write(self, steps: int) -> None:
        """Connects anew, because an event may have closed connections or moved keys."""
        with ExitStack() as opened, self.log.open("a") as log:
            connections = {port: opened.enter_context(Connection(port)) for port in set(map(self.port_of, TAGS))}
            for _ in range(steps):
                tag = self.random.choice(TAGS)
                own = connections[self.port_of(tag)]
                database = self.random.choice(DATABASES) if self.has_databases else 0
                own.ask("SELECT", database)
                commands = self.step(own, tag)
                if any(word in command for word in self.without for command in commands):
                    continue
                is_for_all = commands[0][0] == "FUNCTION"
                for connection in connections.values() if is_for_all else [own]:
                    for command, reply in zip(commands, connection.send(commands), strict=True):
                        self.sent += 1
                        self.refused += isinstance(reply, Refusal)
                        words = " ".join(f"{word!r:.40}" for word in command[:16])
                        print(f"{time.time():.3f} {database} {words} -> {reply!r:.100}", file=log)

    def step(self, connection: Connection, tag: str) -> list[Command]:
        random, counter = self.random, f"{{{tag}}}calls"
        chance, library = random.random(), random.choice(["first", "second"])
        if chance < 0.06:
            commands = [self.command(connection, tag) for _ in range(random.randint(1, 5))]
            if self.has_databases:
                commands.insert(1, ["SELECT", random.choice(DATABASES)])
            return [["MULTI"], *commands, ["EXEC"]]
        if chance < 0.12:
            return [["EVAL", SCRIPT, 1, counter, *self.command(connection, tag)]]
        if chance < 0.13:
            return [["FCALL", library, 1, counter]]
        if chance < 0.14:
            return [["FUNCTION", "LOAD", "REPLACE", LIBRARY.format(library, random.randrange(9))]]
        if chance < 0.143:
            return [["FUNCTION", "DELETE", library]]
        return [self.command(connection, tag)]

    def command(self, connection: Connection, tag: str) -> Command:
        random, chance = self.random, self.random.random()
        if chance < 0.002:
            return [random.choice(["FLUSHDB", "FLUSHDB", "FLUSHALL"]), random.choice(["SYNC", "ASYNC"])]
        if chance > 0.996 and self.has_swaps:
            return ["SWAPDB", random.choice(DATABASES), random.choice(DATABASES)]
        others = COMMON + OF_FIELD_TIMES * self.has_field_times + OF_DATABASES * self.has_databases
        form, any_type = random.choice(GROWING if chance < 0.4 else others), random.choice(TYPES)
        # Valkey 9.1 copies a hash whose fields have expired as an empty one, at which its next snapshot crashes.
        if any_type == "hash" and form[0] in ("COPY", "RESTORE"):
            any_type = "record"
        words: list[Word] = []
        key = b""
        for part in (random.choice(choices.split("|")) for choices in form):
            if part.startswith("@"):
                name = any_type if part == "@any" else part[1:]
                key = f"{{{tag}}}{name}".encode() + random.choice([b"", b"", b"", b" \xfe\n"])
                words.append(key)
            elif part == "$many":
                words += [random.randrange(5000) for _ in range(random.choice([20, 20, 300, 1200]))]
            elif part.startswith("$"):
                words.append(self.word(part[1:], connection, key))
            elif part:
                words.append(part)
        return words

    def word(self, name: str, connection: Connection, key: bytes) -> Word:
        """No reply changes how many random numbers are drawn, so a seed always gives the same forms."""
        random = self.random
        ms = random.choice([random.randint(1, 50), random.randint(50, SHORT_MS_MAX), random.randint(1, 99) * 3600_000])
        match name:
            case "value" if random.random() < 0.1:
                return random.randbytes(random.choice(LENGTHS))
            case "value":
                return random.choice([random.choice(NAMES), random.randbytes(9), -(1 << random.randrange(65))])
            case "payload":
                [payload] = connection.send([["DUMP", key]])
                return payload if isinstance(payload, bytes) else b""
            case "id":
                [entries], share = connection.send([["XRANGE", key, "-", "+", "COUNT", 4]]), random.random()
                return entries[int(share * len(entries))][0] if isinstance(entries, list) and entries else "1-1"
        choices: dict[str, list[Word]] = {
            "name": NAMES,
            "group": ["workers", "workers", "readers"],
            "database": [*DATABASES],
            "count": [1, 2, 5],
            "index": [*range(-3, 4)],
            "offset": [0, 7, 100, 3000],
            "score": [0, 1, -7, "0.1", "1e-300", "1.7e300", "inf", "-inf", 1 << 53],
            "ms": [ms],
            "s": [max(1, ms // 1000)],
            "at": [int(time.time() * 1000) + ms],
        }
        return random.choice(choices[name])
