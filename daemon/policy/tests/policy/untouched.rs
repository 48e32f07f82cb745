//! Clones in disorder: their members are found anywhere and in any role, and some of them nobody may touch.

use std::fmt::Write as _;

use ringbeat_policy::desired::{Desired, Role};
use ringbeat_policy::plan;
use ringbeat_policy::plan::Task;
use ringbeat_policy::status::Status;

use super::carry_out::apply;
use super::generate::Dice;

const CLUSTERS: u64 = 20_000;

/// The texts of a desired state and of a status.
fn cluster(dice: &mut Dice) -> (String, String) {
    let members = &["a", "b"][..=dice.below(2)];
    let fences = dice.chance(80);
    let mut desired = format!(
        "group = [{{ name = 'g', members = {members:?} }}]\n\
         clone = [{{ name = 'c', of = 'g', promotable = true, clone_max = {} }}]\n\
         cluster = {{ stonith_enabled = {fences} }}\n",
        1 + dice.below(3)
    );
    for name in members {
        let (is_managed, on_fail) = (dice.chance(85), ["block", "restart", "stop"][dice.below(3)]);
        let _ = writeln!(
            desired,
            "[[resource]]\nname = '{name}'\nkind = 'ocf'\nagent = 'heartbeat:Stateful'\nmeta.is_managed = {is_managed}\n\
             operations = [{{ action = 'monitor', interval_ms = 1000, on_fail = '{on_fail}' }}]"
        );
    }
    let mut status = String::new();
    for node in ["n1", "n2", "n3"] {
        let (standby, maintenance) = (dice.chance(15), dice.chance(20));
        let _ =
            writeln!(desired, "[[node]]\nname = '{node}'\nstandby = {standby}\nmaintenance = {maintenance}");
        let released = maintenance && dice.chance(30);
        let state = if released || fences && dice.chance(15) { "unclean" } else { "online" };
        let _ = writeln!(status, "[[node]]\nname = '{node}'\nstate = '{state}'\nreleased = {released}");
        for name in members {
            let (role, score) =
                (["stopped", "stopped", "unpromoted", "promoted"][dice.below(4)], dice.below(4));
            let _ = writeln!(
                status,
                "[[instance]]\nresource = '{name}'\nnode = '{node}'\nrole = '{role}'\npromotion_score = {score}"
            );
            if role != "stopped" && dice.chance(20) {
                status += "failed = { action = 'monitor', interval_ms = 1000 }\n";
            }
        }
    }
    (desired, status)
}

/// In whatever order the steps succeed: nobody is promoted beside another one, and a lone copy starts beside none.
#[test]
fn no_plan_adds_a_second_one() {
    let mut judged = 0;
    for seed in 0..CLUSTERS {
        let mut dice = Dice(seed);
        let (wanted, found) = cluster(&mut dice);
        let (desired, mut status): (Desired, Status) =
            (toml::from_str(&wanted).unwrap(), toml::from_str(&found).unwrap());
        let plan = plan(&desired, &status);
        let mut left: Vec<u32> = (0..plan.steps.len() as u32).collect();
        while !left.is_empty() {
            let at = dice.below(left.len());
            let step = &plan.steps[left[at] as usize];
            if step.after.iter().any(|first| left.contains(first)) {
                continue;
            }
            left.swap_remove(at);
            apply(&desired, &mut status, step);
            let role = match step.task {
                Task::Promote => Role::Promoted,
                Task::Start if desired.clones[0].clone_max == Some(1) => Role::Started,
                _ => continue,
            };
            judged += 1;
            let same = status.instances.iter().filter(|it| Some(&it.resource) == step.resource.as_ref());
            assert_eq!(
                same.filter(|it| it.role >= role).count(),
                1,
                "{seed}: {step:?}\n{wanted}\n{found}\n{plan}"
            );
        }
    }
    assert!(judged > CLUSTERS / 10, "{judged} steps were judged");
}
