//! Numbers, times and addresses. An invalid value is listed, and the caller falls back as keepalived does.

use std::fmt::Display;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::Reader;
use crate::error::{ImportError, Location};
use crate::keepalived::syntax::Statement;

impl Reader<'_> {
    /// The first argument of a line. Without one, keepalived does not start either.
    pub(super) fn number<T: FromStr + PartialOrd + Display>(
        &mut self,
        line: &Statement,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>, ImportError> {
        Ok(self.number_in(line.argument()?, &range, &line.at, line.keyword()))
    }

    /// The number at the start of a word such as `2s` or `-20;`.
    pub(super) fn number_in<T: FromStr + PartialOrd + Display>(
        &mut self,
        word: &str,
        range: &RangeInclusive<T>,
        at: &Location,
        keyword: &str,
    ) -> Option<T> {
        let word = word.trim_start();
        let digits = word.split(|it: char| !it.is_ascii_digit() && !"+-".contains(it)).next().unwrap_or(word);
        let number = word.parse().or_else(|_| digits.parse()).ok().filter(|it| range.contains(it));
        match &number {
            Some(_) if word.parse::<T>().is_ok() => {}
            Some(number) => self.note(at, keyword, format!("`{word}` is read as {number}")),
            None => {
                let why = format!("`{word}` is not a number from {} to {}", range.start(), range.end());
                self.ignore(at, keyword, &why);
            }
        }
        number
    }

    /// Seconds with an optional fraction.
    pub(super) fn milliseconds(
        &mut self,
        line: &Statement,
        seconds: RangeInclusive<f64>,
    ) -> Result<Option<u64>, ImportError> {
        Ok(self.number(line, seconds)?.map(|seconds| (seconds * 1000.0).round() as u64))
    }

    pub(super) fn ip(&mut self, word: &str, at: &Location, keyword: &str) -> Option<IpAddr> {
        let address = word.parse().ok();
        if address.is_none() {
            self.ignore(at, keyword, &format!("{word:?} is not an IP address"));
        }
        address
    }
}
