//! What Redis does, command by command. Where its documentation has an example, it is here.

use super::{check, check_refused};

#[test]
fn whole_values() {
    check(
        r#"
        GET k                       | -    | =       | nil
        GET k                       | a    | =       | "a"
        GET k                       | a @0 | =       | nil
        SET k v                     | a @9 | v       | OK
        SET k v KEEPTTL             | a @9 | v @9    | OK
        SET k v keepttl             | -    | v       | OK
        SET k v EX 2                | -    | v @2000 | OK
        SET k v PX 2                | a    | v @2    | OK
        SET k v EXAT 1700000001     | -    | v @1000 | OK
        SET k v PXAT 1700000000001  | -    | v @1    | OK
        SET k v PXAT 1700000000000  | a    | -       | OK
        SET k v PXAT 1700000000000  | -    | =       | OK
        SET k v NX PXAT 1           | -    | =       | OK
        SET k v EX 2 EX 3           | -    | v @3000 | OK
        SET k v NX                  | -    | v       | OK
        SET k v NX                  | a    | =       | nil
        SET k v XX                  | -    | =       | nil
        SET k v XX                  | a    | v       | OK
        SET k v GET                 | -    | v       | nil
        SET k v GET XX              | a @9 | v       | "a"
        SET k v GET NX              | a    | =       | "a"
        SET k v GET NX              | -    | v       | nil
        SET k v IFEQ a              | a    | v       | OK
        SET k v IFEQ b              | a    | =       | nil
        SET k v IFEQ b GET          | a    | =       | "a"
        SET k v IFEQ ''             | -    | =       | nil
        SET k v IFNE a              | a    | =       | nil
        SET k v IFNE b              | a    | v       | OK
        SET k v IFNE b              | -    | v       | OK
        SET k v IFDEQ 2d06800538d394c2 | '' | v      | OK
        SET k v IFDNE 2D06800538D394C2 | '' | =      | nil
        DIGEST k                    | ''   | =       | "2d06800538d394c2"
        DIGEST k                    | -    | =       | nil
        SETEX k 2 v                 | a @9 | v @2000 | OK
        PSETEX k 2 v                | -    | v @2    | OK
        SETNX k v                   | -    | v       | 1
        SETNX k v                   | a    | =       | 0
        GETSET k v                  | a @9 | v       | "a"
        GETSET k v                  | -    | v       | nil
        GETDEL k                    | a    | -       | "a"
        GETDEL k                    | -    | =       | nil
        DEL k                       | a    | -       | 1
        DEL k                       | a @0 | =       | 0
        DELEX k                     | a    | -       | 1
        DELEX k IFEQ a              | a    | -       | 1
        DELEX k IFEQ b              | a    | =       | 0
        DELEX k IFNE b              | -    | =       | 0
        DELIFEQ k a                 | a    | -       | 1
        DELIFEQ k b                 | a    | =       | 0
        "#,
    );
    check_refused(
        "a",
        r"
        SET k                          | wrong number of arguments for 'set' command
        SET k v EX                     | syntax error
        SET k v EX 2 PX 2              | syntax error
        SET k v EX 2 KEEPTTL           | syntax error
        SET k v KEEPTTL EX 2           | syntax error
        SET k v NX XX                  | syntax error
        SET k v NX IFEQ a              | syntax error
        SET k v IFEQ                   | syntax error
        SET k v PERSIST                | syntax error
        SET k v EX a                   | value is not an integer or out of range
        SET k v EX 0                   | invalid expire time in 'set' command
        SET k v EX -1                  | invalid expire time in 'set' command
        SET k v PX 9223372036854775807 | invalid expire time in 'set' command
        SET k v EX 9223372036854775807 | invalid expire time in 'set' command
        SET k v IFDEQ 2d06             | must be exactly 16 hexadecimal characters
        SETEX k 0 v                    | invalid expire time in 'setex' command
        PSETEX k -1 v                  | invalid expire time in 'psetex' command
        DELEX k IFEQ                   | wrong number of arguments for 'delex' command
        DELEX k IF a                   | Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE
        ",
    );
}

#[test]
fn parts_of_values() {
    check(
        r#"
        STRLEN k                | -      | =         | 0
        STRLEN k                | abc    | =         | 3
        APPEND k abc            | -      | abc       | 3
        APPEND k ''             | -      | ''        | 0
        APPEND k ''             | ab @9  | =         | 2
        APPEND k cd             | ab @9  | abcd @9   | 4
        SETRANGE k 6 Redis      | Hello\x20World | Hello Redis | 11
        SETRANGE k 2 b          | -      | \x00\x00b | 3
        SETRANGE k 0 b          | aaa @9 | baa @9    | 3
        SETRANGE k 2 ''         | -      | =         | 0
        SETRANGE k 9 ''         | aaa    | =         | 3
        GETRANGE k 0 3          | This\x20is | =     | "This"
        GETRANGE k -3 -1        | string | =         | "ing"
        GETRANGE k 0 -1         | string | =         | "string"
        GETRANGE k 4 100        | string | =         | "ng"
        GETRANGE k 4 2          | string | =         | ""
        GETRANGE k -1 -2        | string | =         | ""
        GETRANGE k 0 -100       | string | =         | "s"
        GETRANGE k 0 -1         | -      | =         | ""
        SUBSTR k 1 1            | string | =         | "t"
        "#,
    );
    check_refused(
        "a",
        r"
        SETRANGE k -1 b   | offset is out of range
        SETRANGE k 1.0 b  | value is not an integer or out of range
        GETRANGE k 0 b    | value is not an integer or out of range
        APPEND k          | wrong number of arguments for 'append' command
        ",
    );
}

#[test]
fn numbers() {
    check(
        r#"
        INCR k                        | -                    | 1        | 1
        INCR k                        | 10 @9                | 11 @9    | 11
        DECR k                        | 10                   | 9        | 9
        INCRBY k 5                    | 10                   | 15       | 15
        DECRBY k 3                    | 10                   | 7        | 7
        DECRBY k -9223372036854775807 | 0  | 9223372036854775807 | 9223372036854775807
        INCRBYFLOAT k 0.1             | 10.50 @9             | 10.6 @9  | "10.6"
        INCRBYFLOAT k -5              | 10.6                 | 5.6      | "5.6"
        INCRBYFLOAT k 2.0e2           | 5.0e3                | 5200     | "5200"
        INCRBYFLOAT k 0.2             | 0.1                  | 0.3      | "0.3"
        INCRBYFLOAT k 1e-17           | 1     | 1.00000000000000001 | "1.00000000000000001"
        INCRBYFLOAT k 1e-18           | 1                    | 1        | "1"
        INCRBYFLOAT k 1e20  | 1.5 | 100000000000000000000 | "100000000000000000000"
        INCRBYFLOAT k 3               | -                    | 3        | "3"
        INCRBYFLOAT k -0              | -0.0                 | 0        | "0"
        INCRBYFLOAT k 0x1.8P1         | +.5                  | 3.5      | "3.5"
        INCRBYFLOAT k 0.5   | 90071992547409920001 | 90071992547409920000 | "90071992547409920000"
        "#,
    );
    check_refused(
        "9223372036854775807",
        r"
        INCR k                         | increment or decrement would overflow
        INCRBY k 9223372036854775808   | value is not an integer or out of range
        INCRBY k +1                    | value is not an integer or out of range
        INCRBY k 01                    | value is not an integer or out of range
        INCRBY k -0                    | value is not an integer or out of range
        DECRBY k -9223372036854775808  | decrement would overflow
        INCRBYFLOAT k one              | value is not a valid float
        INCRBYFLOAT k 1e               | value is not a valid float
        INCRBYFLOAT k .                | value is not a valid float
        INCRBYFLOAT k ''               | value is not a valid float
        INCRBYFLOAT k nan              | value is not a valid float
        INCRBYFLOAT k 1e5000           | value is not a valid float
        INCRBYFLOAT k 1e-5000          | value is not a valid float
        INCRBYFLOAT k -Infinity        | increment would produce NaN or Infinity
        ",
    );
    check_refused("ten", "INCR k | value is not an integer or out of range");
    check_refused("ten", "INCRBYFLOAT k 1 | value is not a valid float");
}

#[test]
fn bits() {
    check(
        r#"
        SETBIT k 7 1               | -            | \x01      | 0
        SETBIT k 7 0               | \x01 @9      | \x00 @9   | 1
        SETBIT k 7 1               | \x01         | =         | 1
        SETBIT k 8 0               | a            | a\x00     | 0
        GETBIT k 1                 | a            | =         | 1
        GETBIT k 100               | a            | =         | 0
        BITCOUNT k                 | foobar       | =         | 26
        BITCOUNT k 1               | foobar       | =         | 22
        BITCOUNT k 0 0             | foobar       | =         | 4
        BITCOUNT k 1 1             | foobar       | =         | 6
        BITCOUNT k 1 1 byte        | foobar       | =         | 6
        BITCOUNT k 5 30 BIT        | foobar       | =         | 17
        BITCOUNT k -2 -3           | foobar       | =         | 0
        BITCOUNT k                 | -            | =         | 0
        BITPOS k 0                 | \xff\xf0\x00 | =         | 12
        BITPOS k 1 0               | \x00\xff\xf0 | =         | 8
        BITPOS k 1 2               | \x00\xff\xf0 | =         | 16
        BITPOS k 1 2 -1 BYTE       | \x00\xff\xf0 | =         | 16
        BITPOS k 1 7 15 BIT        | \x00\xff\xf0 | =         | 8
        BITPOS k 1 7 -3 BIT        | \x00\xff\xf0 | =         | 8
        BITPOS k 1                 | \x00\x00     | =         | -1
        BITPOS k 0                 | \xff\xff     | =         | 16
        BITPOS k 0 0 -1            | \xff\xff     | =         | -1
        BITPOS k 0                 | ''           | =         | -1
        BITPOS k 0 5 9             | -            | =         | 0
        BITPOS k 1                 | -            | =         | -1
        "#,
    );
    check_refused(
        "a",
        r"
        SETBIT k -1 1       | bit offset is not an integer or out of range
        SETBIT k 800000 1   | bit offset is not an integer or out of range
        SETBIT k 1 2        | bit is not an integer or out of range
        GETBIT k a          | bit offset is not an integer or out of range
        BITCOUNT k 1 2 BITS | syntax error
        BITCOUNT k 1 a      | value is not an integer or out of range
        BITPOS k 2          | The bit argument must be 1 or 0.
        BITPOS k a          | value is not an integer or out of range
        BITPOS k 1 0 1 2    | syntax error
        BITPOS k 1 0 1 BIT 3 | syntax error
        ",
    );
}

#[test]
fn bitfields() {
    check(
        r#"
        BITFIELD k                              | a       | =            | []
        BITFIELD k INCRBY i5 20 1 GET u4 0      | -       | \x00\x00\x00\x80 | [1 0]
        BITFIELD k SET i8 #0 100 SET i8 #1 200  | ab @9   | d\xc8 @9     | [97 98]
        BITFIELD k GET u8 0 GET i8 8 GET u9 800 | a\xff   | =            | [97 -1 0]
        BITFIELD k SET u8 0 97                  | a       | =            | [97]
        BITFIELD k INCRBY u2 6 1                | \x03    | \x00         | [0]
        BITFIELD k OVERFLOW SAT INCRBY u2 6 9   | \x02    | \x03         | [3]
        BITFIELD k OVERFLOW SAT INCRBY i8 0 -99 | \x9c    | \x80         | [-128]
        BITFIELD k OVERFLOW FAIL INCRBY u2 6 1  | \x03    | =            | [nil]
        BITFIELD k OVERFLOW FAIL SET u2 6 9     | -       | \x00         | [nil]
        BITFIELD k OVERFLOW SAT SET u8 0 -1     | a       | \xff         | [97]
        BITFIELD k overflow fail overflow wrap set u2 6 9 | - | \x01     | [0]
        BITFIELD_RO k GET u8 0                  | -       | =            | [0]
        "#,
    );
    let unknown = "Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
                   supported but i64 is.";
    check_refused("a", &format!("BITFIELD k GET u64 0 | {unknown}"));
    check_refused("a", &format!("BITFIELD k GET i65 0 | {unknown}"));
    check_refused("a", &format!("BITFIELD k GET 8 0 | {unknown}"));
    check_refused(
        "a",
        r"
        BITFIELD k GET u8              | syntax error
        BITFIELD k SET u8 0            | syntax error
        BITFIELD k SET u8 0 a          | value is not an integer or out of range
        BITFIELD k SET u8 -1 0         | bit offset is not an integer or out of range
        BITFIELD k GET i64 #9223372036854775807 | bit offset is not an integer or out of range
        BITFIELD k OVERFLOW NONE       | Invalid OVERFLOW type specified
        BITFIELD_RO k SET u8 0 1       | BITFIELD_RO only supports the GET subcommand
        ",
    );
}

#[test]
fn expiries() {
    check(
        r#"
        EXPIRE k 10               | a       | a @10000   | 1
        EXPIRE k 10               | -       | =          | 0
        EXPIRE k -1               | a       | -          | 1
        EXPIRE k 0                | a       | -          | 1
        PEXPIRE k 10              | a @99   | a @10      | 1
        EXPIREAT k 1700000001     | a       | a @1000    | 1
        PEXPIREAT k 1700000000001 | a       | a @1       | 1
        PEXPIREAT k -5            | a       | -          | 1
        PEXPIRE k 10 NX           | a       | a @10      | 1
        PEXPIRE k 10 NX           | a @9    | =          | 0
        PEXPIRE k 10 XX           | a       | =          | 0
        PEXPIRE k 10 XX           | a @9    | a @10      | 1
        PEXPIRE k 10 GT           | a       | =          | 0
        PEXPIRE k 10 GT           | a @9    | a @10      | 1
        PEXPIRE k 10 GT           | a @10   | =          | 0
        PEXPIRE k 10 LT           | a       | a @10      | 1
        PEXPIRE k 10 LT           | a @10   | =          | 0
        PEXPIRE k 10 lt xx        | a       | =          | 0
        PEXPIRE k -1 GT           | a @9    | =          | 0
        PERSIST k                 | a @9    | a          | 1
        PERSIST k                 | a       | =          | 0
        PERSIST k                 | -       | =          | 0
        TTL k                     | a @1499 | =          | 1
        TTL k                     | a @1500 | =          | 2
        TTL k                     | a       | =          | -1
        TTL k                     | -       | =          | -2
        PTTL k                    | a @1499 | =          | 1499
        EXPIRETIME k              | a @1500 | =          | 1700000002
        PEXPIRETIME k             | a @1500 | =          | 1700000001500
        PEXPIRETIME k             | a @0    | =          | -2
        GETEX k                   | a @9    | =          | "a"
        GETEX k PX 5              | a       | a @5       | "a"
        GETEX k EX 5              | -       | =          | nil
        GETEX k EX a              | -       | =          | nil
        GETEX k EXAT 5            | a       | -          | "a"
        GETEX k PERSIST           | a @9    | a          | "a"
        GETEX k PERSIST           | a       | =          | "a"
        "#,
    );
    let exclusive = "options at the same time are not compatible";
    check_refused(
        "a",
        &format!("EXPIRE k 1 NX LT | NX and XX, GT or LT {exclusive}"),
    );
    check_refused("a", &format!("EXPIRE k 1 GT LT | GT and LT {exclusive}"));
    check_refused(
        "a",
        r"
        EXPIRE k 1 \x0aXY             | Unsupported option  XY
        EXPIRE k a                    | value is not an integer or out of range
        EXPIRE k 9223372036854775807  | invalid expire time in 'expire' command
        PEXPIRE k 9223372036854775807 | invalid expire time in 'pexpire' command
        EXPIREAT k -9223372036854775807 | invalid expire time in 'expireat' command
        GETEX k EX                    | syntax error
        GETEX k EX 5 PERSIST          | syntax error
        GETEX k PERSIST EX 5          | syntax error
        GETEX k KEEPTTL               | syntax error
        GETEX k EX 0                  | invalid expire time in 'getex' command
        GETEX k EX a                  | value is not an integer or out of range
        ",
    );
}

/// The bytes are what Redis 7.0 has written.
#[test]
fn sketches() {
    const HEAD: &str = r"HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80";
    let three = format!(r"{HEAD}`\xf3\x80P\xb1\x84K\xfb\x80BZ");
    let four = format!(r"{HEAD}\\{{\x80Dv\x80P\xb1\x84K\xfb\x80BZ");
    check(&format!(
        r"
        PFCOUNT k       | -       | =       | 0
        PFADD k         | -       | {HEAD}\x7f\xff | 1
        PFADD k a b c   | -       | {three} | 1
        PFADD k c b     | {three} | =       | 0
        PFADD k d       | {three} | {four}  | 1
        PFCOUNT k       | {three} | =       | 3
        "
    ));
    let known =
        three
            .replace(r"\x80`", r"\x00`")
            .replacen(r"\x00\x00\x00\x00", r"\x00\x00\x00\x09", 1);
    check(&format!("PFCOUNT k | {known} | = | 9"));
    let corrupt = three.replace("BZ", "B");
    check(&format!(
        "PFCOUNT k | {corrupt} | = | INVALIDOBJ Corrupted HLL object detected"
    ));
    let other = "WRONGTYPE Key is not a valid HyperLogLog string value.";
    check(&format!("PFADD k a | text | = | {other}"));
    check(&format!("PFCOUNT k | '' | = | {other}"));
}
