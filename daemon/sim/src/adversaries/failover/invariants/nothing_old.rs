//! Nothing is begun that was ordered in another view, or that comes when the own view is over. That something was done may be told
//! then.

use ringbeat_core::policy::plan::Task;

use super::Broken;
use crate::adversaries::failover::world::Delivery;

pub(crate) fn broken(slot: u8, task: Task, delivery: Option<Delivery>) -> Option<Broken> {
    let is_over = |delivery: &Delivery| delivery.is_over && !matches!(task, Task::NotifyAfter(_));
    let delivery = delivery.filter(|it| is_over(it) || it.meant_for != it.ring)?;
    Some(("nothing_old", format!("{slot} begins what {delivery:?} brought")))
}
