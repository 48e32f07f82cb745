//! The first configuration of a story as a CIB. Ringbeat gets it through `ringbeat import`.

use anyhow::{Context as _, Result, bail};

use super::{
    floating_ip,
    story::{Story, words},
};

/// Pacemaker runs fence agents from /usr/sbin only, so the lab's agent takes the place of this one.
pub(super) const FENCE_AGENT: &str = "fence_dummy";

/// All resources are stopped until the first step, so that the order in which nodes join decides nothing.
pub(super) fn render(story: &Story) -> Result<String> {
    let mut properties =
        vec![("stop-all-resources", "true"), ("stonith-action", "off"), ("stonith-max-attempts", "2")];
    let (mut resources, mut constraints, mut defaults) = (Vec::new(), String::new(), String::new());
    for line in &story.setup {
        let mut take = |name: &str| -> Result<String> {
            let index = resources.iter().position(|(it, _)| *it == name);
            Ok(resources.remove(index.with_context(|| format!("`{line}`: no resource {name}"))?).1)
        };
        match words(line)[..] {
            ["property", pair] => properties.extend(pair.split_once('=')),
            ["default", pair] => defaults = pairs("meta_attributes", "defaults", &[pair]),
            ["device", name, does] => resources.push((name, device(name, does, story.nodes))),
            ["resource", floating_ip::NAME] => resources.push((floating_ip::NAME, floating_ip::primitive())),
            ["resource", name, on_fail, ref meta @ ..] => {
                resources.push((name, primitive(name, on_fail, meta)))
            }
            ["group", name, ref members @ ..] => {
                let members: String = members.iter().map(|it| take(it)).collect::<Result<_>>()?;
                resources.push((name, format!(r#"<group id="{name}">{members}</group>"#)));
            }
            ["clone", name, of, ref meta @ ..] => {
                let inner = take(of)? + &pairs("meta_attributes", name, meta);
                resources.push((name, format!(r#"<clone id="{name}">{inner}</clone>"#)));
            }
            ref other => constraints += &constraint(other)?,
        }
    }
    let resources: String = resources.into_iter().map(|(_, xml)| xml).collect();
    let end = format!("<rsc_defaults>{defaults}</rsc_defaults></configuration>");
    let nodes: Vec<String> =
        (1..=story.nodes).map(|id| format!(r#"<node id="{id}" uname="n{id}"/>"#)).collect();
    let cib = ringbeat_lab::cib(&properties, &resources, &constraints).replace("</configuration>", &end);
    Ok(cib.replace("<nodes/>", &format!("<nodes>{}</nodes>", nodes.concat())))
}

fn constraint(line: &[&str]) -> Result<String> {
    Ok(match *line {
        [verb @ ("scores" | "scores-by-prefix"), name, ref scores @ ..] => {
            let selector = if verb == "scores" { r#"rsc=""# } else { r#"rsc-pattern="^"# };
            let locations = scores.iter().zip(1..).map(|(score, id): (&&str, u8)| {
                format!(r#"<rsc_location id="{name}-n{id}" {selector}{name}" node="n{id}" score="{score}"/>"#)
            });
            locations.collect::<Vec<String>>().concat()
        }
        ["colocation", id, name, role, with, score] => format!(
            r#"<rsc_colocation id="{id}" rsc="{name}" with-rsc="{with}" with-rsc-role="{role}" score="{score}"/>"#
        ),
        ["order", id, action, first, then, kind] => format!(
            r#"<rsc_order id="{id}" first="{first}" first-action="{action}" then="{then}" then-action="start" kind="{kind}"/>"#
        ),
        _ => bail!("unknown setup line `{}`", line.join(" ")),
    })
}

fn primitive(name: &str, on_fail: &str, meta: &[&str]) -> String {
    let monitor = |interval_ms: u32, more: &str| {
        format!(r#"<op id="{name}-{interval_ms}" name="monitor" interval="{interval_ms}ms" {more}/>"#)
    };
    let monitors = if name == "db" {
        monitor(1000, &format!(r#"role="Promoted" on-fail="{on_fail}""#))
            + &monitor(900, r#"role="Unpromoted""#)
    } else {
        monitor(1000, &format!(r#"on-fail="{on_fail}""#))
    };
    let meta = pairs("meta_attributes", name, meta);
    format!(
        r#"<primitive id="{name}" class="ocf" provider="twin" type="Service">{meta}<operations>{monitors}</operations></primitive>"#
    )
}

fn device(name: &str, does: &str, nodes: u8) -> String {
    let hosts: Vec<String> = (1..=nodes).map(|id| format!("n{id}")).collect();
    let (hosts, does) = (format!("pcmk_host_list={}", hosts.join(" ")), format!("does={does}"));
    let parameters = pairs("instance_attributes", name, &[&hosts, &does, "pcmk_host_argument=plug"]);
    format!(r#"<primitive id="{name}" class="stonith" type="{FENCE_AGENT}">{parameters}</primitive>"#)
}

fn pairs(tag: &str, owner: &str, all: &[&str]) -> String {
    let pair =
        |(key, value): (&str, &str)| format!(r#"<nvpair id="{owner}-{key}" name="{key}" value="{value}"/>"#);
    let all: Vec<String> = all.iter().filter_map(|it| it.split_once('=')).map(pair).collect();
    format!(r#"<{tag} id="{owner}-{tag}">{}</{tag}>"#, all.concat())
}
