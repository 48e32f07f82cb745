//! Sets a NIC's interrupt moderation in an order that every driver accepts, and reads the result back.
//!
//! Each request changes one value. i40e and ice refuse a new `rx-usecs` while `adaptive-rx` is on. mlx5 and bnxt_en ignore it in a
//! request that switches `adaptive-rx`, and report success.

use ringbeat_admin::ports::Moderation;
use thiserror::Error;

use crate::netstack::netlink::{Ethtool, NetlinkError};

/// The moderation of one NIC.
pub(super) trait ModerationControl {
    fn read(&mut self) -> Option<Moderation>;
    fn set_usecs(&mut self, rx_usecs: u32) -> Result<(), NetlinkError>;
    fn set_adaptive(&mut self, is_on: bool) -> Result<(), NetlinkError>;
}

pub(super) struct EthtoolNic<'a> {
    pub(super) ethtool: &'a mut Ethtool,
    pub(super) ifindex: u32,
}

impl ModerationControl for EthtoolNic<'_> {
    fn read(&mut self) -> Option<Moderation> {
        self.ethtool.moderation(self.ifindex)
    }

    fn set_usecs(&mut self, rx_usecs: u32) -> Result<(), NetlinkError> {
        self.ethtool.set_rx_usecs(self.ifindex, rx_usecs)
    }

    fn set_adaptive(&mut self, is_on: bool) -> Result<(), NetlinkError> {
        self.ethtool.set_adaptive_rx(self.ifindex, is_on)
    }
}

#[derive(Debug, Error)]
pub(super) enum ModerationError {
    #[error(transparent)]
    Refused(#[from] NetlinkError),
    #[error("the driver does not report it")]
    Unreadable,
    #[error("the driver has accepted the request, and keeps rx-usecs {}", .0.rx_usecs)]
    Ignored(Moderation),
}

/// Takes the shortest delay that the driver accepts. tg3 refuses 0.
pub(super) fn turn_off(nic: &mut impl ModerationControl, driver: &str) -> Result<(), ModerationError> {
    let off: Moderation = read(nic)?.turned_off();
    let least = Moderation { rx_usecs: 1, ..off };
    set(nic, off).or_else(|error| if least.is_off(driver) { set(nic, least) } else { Err(error) })
}

pub(super) fn set(nic: &mut impl ModerationControl, wanted: Moderation) -> Result<(), ModerationError> {
    let before: Moderation = read(nic)?;
    if before == wanted {
        return Ok(());
    }
    if before.is_adaptive == Some(true) {
        nic.set_adaptive(false)?;
    }
    correct_usecs(nic, wanted.rx_usecs)?;
    if wanted.is_adaptive == Some(true) {
        nic.set_adaptive(true)?;
        // mlx5 takes its default with the mode.
        correct_usecs(nic, wanted.rx_usecs)?;
    }
    let after: Moderation = read(nic)?;
    if after == wanted { Ok(()) } else { Err(ModerationError::Ignored(after)) }
}

fn correct_usecs(nic: &mut impl ModerationControl, rx_usecs: u32) -> Result<(), ModerationError> {
    if read(nic)?.rx_usecs != rx_usecs {
        nic.set_usecs(rx_usecs)?;
    }
    Ok(())
}

fn read(nic: &mut impl ModerationControl) -> Result<Moderation, ModerationError> {
    nic.read().ok_or(ModerationError::Unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A driver's `set_coalesce` in Linux 6.12. The kernel hands it the present values, with the requested one changed.
    struct DriverModel {
        driver: &'static str,
        now: Moderation,
    }

    impl DriverModel {
        fn set_coalesce(&mut self, mut asked: Moderation) -> Result<(), NetlinkError> {
            let switches_mode = asked.is_adaptive != self.now.is_adaptive;
            let is_adaptive = asked.is_adaptive == Some(true);
            let is_refused = match self.driver {
                "i40e" | "ice" => is_adaptive && asked.rx_usecs != self.now.rx_usecs,
                "tg3" | "ixgbe" => asked.rx_usecs == 0,
                _ => false,
            };
            if is_refused {
                return Err(NetlinkError::Unanswered("invalid argument".to_owned()));
            }
            match self.driver {
                "mlx5_core" if switches_mode => asked.rx_usecs = if is_adaptive { 8 } else { 3 },
                "bnxt_en" if switches_mode && !is_adaptive => asked.rx_usecs = self.now.rx_usecs,
                "deaf" => asked = self.now,
                _ => {}
            }
            self.now = asked;
            Ok(())
        }
    }

    impl ModerationControl for DriverModel {
        fn read(&mut self) -> Option<Moderation> {
            Some(self.now)
        }

        fn set_usecs(&mut self, rx_usecs: u32) -> Result<(), NetlinkError> {
            self.set_coalesce(Moderation { rx_usecs, ..self.now })
        }

        fn set_adaptive(&mut self, is_on: bool) -> Result<(), NetlinkError> {
            assert!(self.now.is_adaptive.is_some(), "the kernel refuses a value that {} lacks", self.driver);
            self.set_coalesce(Moderation { is_adaptive: Some(is_on), ..self.now })
        }
    }

    #[test]
    fn each_driver_is_tuned_and_restored() {
        for (driver, rx_usecs, is_adaptive, least) in [
            ("i40e", 50, Some(true), 0),
            ("ice", 50, Some(true), 0),
            ("ice", 20, Some(false), 0),
            ("tg3", 20, None, 1),
            ("mlx5_core", 8, Some(true), 0),
            ("mlx5_core", 16, Some(true), 0),
            ("bnxt_en", 10, Some(true), 0),
            ("bnxt_en", 10, Some(false), 0),
            ("igb", 3, None, 0),
        ] {
            let former = Moderation { rx_usecs, is_adaptive };
            let mut nic = DriverModel { driver, now: former };
            turn_off(&mut nic, driver).unwrap();
            assert_eq!(nic.now, Moderation { rx_usecs: least, ..former.turned_off() }, "{driver}");
            assert!(nic.now.is_off(driver) && !former.is_off(driver), "{driver}");
            set(&mut nic, former).unwrap();
            assert_eq!(nic.now, former, "{driver}");
        }
    }

    #[test]
    fn a_setting_that_has_not_changed_is_an_error() {
        let former = Moderation { rx_usecs: 50, is_adaptive: None };
        let result = turn_off(&mut DriverModel { driver: "deaf", now: former }, "deaf");
        assert!(matches!(result, Err(ModerationError::Ignored(now)) if now == former), "{result:?}");
    }

    /// The model refuses 0 here, which the real driver does not.
    #[test]
    fn one_is_no_fallback_where_it_chooses_an_adaptive_mode() {
        let mut nic = DriverModel { driver: "ixgbe", now: Moderation { rx_usecs: 50, is_adaptive: None } };
        assert!(turn_off(&mut nic, "ixgbe").is_err() && nic.now.rx_usecs == 50);
    }
}
