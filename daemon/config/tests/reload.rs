//! Which changes of the node configuration a reload applies.

#[cfg(test)]
mod tests {
    use ringbeat_config::{Config, KeyChange, ReloadError, ReloadPlan};

    const RUNNING: &str = "[cluster]\nname = 'c'\nversion = 1\n\
        [[link]]\nid = 0\nprofile = 'lan'\n\
        [[node]]\nid = 1\nname = 'n1'\naddresses = ['10.0.0.1']\n\
        [[node]]\nid = 2\nname = 'n2'\naddresses = ['10.0.0.2']\n";
    const ADDRESSES: [&str; 2] =
        ["[[address]]\naddress = '10.1.0.1/24'\n", "[[address]]\naddress = '10.1.0.2/24'\n"];

    fn plan(running: &str, file: &str) -> Result<ReloadPlan, ReloadError> {
        let parse = |text| Config::parse(text, "test", Some("n1")).expect("a valid file");
        parse(running).plan_reload(&parse(file))
    }

    fn keys(changes: &[KeyChange]) -> Vec<&str> {
        changes.iter().map(|change| change.key.as_str()).collect()
    }

    fn with_cluster_key(line: &str) -> String {
        RUNNING.replace("version = 1\n", &format!("version = 1\n{line}\n"))
    }

    #[test]
    fn live_keys_are_applied_and_named() {
        let node = "[[node]]\nid = 3\nname = 'n3'\naddresses = ['10.0.0.3']\n";
        for (file, wanted) in [
            (format!("# a comment\n{RUNNING}votes = 1\n"), &[][..]),
            (RUNNING.replace("version = 1", "version = 2"), &["cluster.version"]),
            (format!("{RUNNING}{node}"), &["node.n3", "quorum.expected_votes"]),
            (RUNNING.replace("10.0.0.2", "10.0.0.9"), &["node.n2.addresses"]),
            (RUNNING.replace("id = 0\n", "id = 0\npriority = 3\n"), &["link.0.priority"]),
            (format!("{RUNNING}{}", ADDRESSES[0]), &["address.10.1.0.1/24"]),
            (format!("{RUNNING}[quorum]\nwait_for_all = true\n"), &["quorum.wait_for_all"]),
            (
                format!("{RUNNING}[logging]\nsubsystems = {{ ring = 'debug' }}\n"),
                &["logging.subsystems.ring"],
            ),
        ] {
            let plan = plan(RUNNING, &file).unwrap();
            assert_eq!((keys(&plan.applied), keys(&plan.needs_restart)), (wanted.to_vec(), vec![]), "{file}");
        }
    }

    #[test]
    fn the_order_of_addresses_counts() {
        let [one, other] = ADDRESSES;
        let plan = plan(&format!("{RUNNING}{one}{other}"), &format!("{RUNNING}{other}{one}")).unwrap();
        assert_eq!(keys(&plan.applied), ["address"]);
    }

    #[test]
    fn other_keys_keep_their_running_values() {
        let running = plan(RUNNING, RUNNING).unwrap().config;
        for (file, key) in [
            (with_cluster_key("datapath = 'socket'"), "cluster.datapath"),
            (with_cluster_key("state = '/other'"), "cluster.state"),
            (with_cluster_key("watchdog = '/dev/watchdog'"), "cluster.watchdog"),
            (format!("{RUNNING}[ring]\ncipher = 'none'\n"), "ring.cipher"),
            (format!("{RUNNING}[http]\nlisten = '127.0.0.1:9664'\n"), "http.listen"),
            (format!("{RUNNING}[corosync]\n"), "corosync"),
        ] {
            let plan = plan(RUNNING, &file).unwrap();
            assert_eq!(keys(&plan.needs_restart), [key]);
            assert_eq!(plan.config, running, "{key}");
        }
    }

    #[test]
    fn a_daemon_does_not_become_another_node() {
        let served = format!("{RUNNING}[corosync]\n");
        for (running, file) in [
            (RUNNING, RUNNING.replace("name = 'c'", "name = 'd'")),
            (RUNNING, RUNNING.replace("id = 1", "id = 7")),
            (RUNNING, RUNNING.replace("name = 'n1'", "name = 'n1'\nwitness = true")),
            (RUNNING, with_cluster_key("node = 'n2'")),
            (served.as_str(), served.replace("id = 2", "id = 2\nnodeid = 9")),
        ] {
            assert!(matches!(plan(running, &file), Err(ReloadError::Identity(_))), "{file}");
        }
    }

    #[test]
    fn the_running_slack_must_fit_the_new_lease() {
        let running = with_cluster_key("gate_slack_us = 9000") + ADDRESSES[0];
        let file = RUNNING.replace("'lan'", "'fast'") + ADDRESSES[0];
        assert_eq!(plan(&running, &file).unwrap_err(), ReloadError::GateSlack(9000));
    }
}
