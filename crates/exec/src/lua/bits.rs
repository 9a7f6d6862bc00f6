//! The library `bit`: operations on the 32 bits of a number.

use mlua::{Lua, Table, Variadic};

/// The low bits of a number, which may have a sign or not.
fn bits_of(number: f64) -> u32 {
    // Adding 2^52 + 2^51 rounds it into the low bits of the mantissa. Redis does the same, so the
    // results also agree for numbers that are too large for that.
    (number + 6_755_399_441_055_744.0).to_bits() as u32
}

fn number_of(bits: u32) -> i32 {
    bits.cast_signed()
}

pub(crate) fn library(lua: &Lua) -> mlua::Result<Table> {
    type Join = fn(u32, u32) -> u32;
    type Shift = fn(u32, u32) -> u32;
    const JOINS: [(&str, Join); 3] = [
        ("band", |all, next| all & next),
        ("bor", |all, next| all | next),
        ("bxor", |all, next| all ^ next),
    ];
    // Only the low five bits of the distance count.
    const SHIFTS: [(&str, Shift); 5] = [
        ("lshift", u32::wrapping_shl),
        ("rshift", u32::wrapping_shr),
        ("arshift", |bits, by| {
            bits.cast_signed().wrapping_shr(by).cast_unsigned()
        }),
        ("rol", |bits, by| bits.rotate_left(by & 31)),
        ("ror", |bits, by| bits.rotate_right(by & 31)),
    ];
    let library = lua.create_table()?;
    for (name, join) in JOINS {
        let joined = lua.create_function(move |_, (first, rest): (f64, Variadic<f64>)| {
            let rest = rest.iter().map(|number| bits_of(*number));
            Ok(number_of(rest.fold(bits_of(first), join)))
        })?;
        library.raw_set(name, joined)?;
    }
    for (name, shift) in SHIFTS {
        let shifted = lua.create_function(move |_, (number, by): (f64, f64)| {
            Ok(number_of(shift(bits_of(number), bits_of(by))))
        })?;
        library.raw_set(name, shifted)?;
    }
    let whole = |change: fn(u32) -> u32| {
        lua.create_function(move |_, number: f64| Ok(number_of(change(bits_of(number)))))
    };
    library.raw_set("tobit", whole(|bits| bits)?)?;
    library.raw_set("bnot", whole(|bits| !bits)?)?;
    library.raw_set("bswap", whole(u32::swap_bytes)?)?;
    let tohex = lua.create_function(|_, (number, digits): (f64, Option<f64>)| {
        let digits = digits.map_or(8, |digits| number_of(bits_of(digits)));
        let text = match digits < 0 {
            true => format!("{:08X}", bits_of(number)),
            false => format!("{:08x}", bits_of(number)),
        };
        Ok(text[8 - digits.unsigned_abs().min(8) as usize..].to_owned())
    })?;
    library.raw_set("tohex", tohex)?;
    Ok(library)
}
