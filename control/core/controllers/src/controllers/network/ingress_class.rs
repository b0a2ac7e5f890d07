//! IngressClasses: keeps their record of the guards in the ConfigMap of ingress-nginx current, for the nodes.

use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::resource;
use dhow_api::Tree;
use dhow_routes::{GlobalGuard, NginxConfigMaps};
use dhow_state::Key;

pub(crate) const CONTROLLER: Controller = Controller { name: "ingress-class-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::INGRESS_CLASSES) {
        wake(seen.key.clone());
    } else if seen.is(resource::CONFIG_MAPS) {
        for class in cache.everywhere_of(resource::INGRESS_CLASSES) {
            if NginxConfigMaps::of(&class.tree()).is_some_and(|own| own.contains(&seen.key.namespace, &seen.key.name)) {
                wake(class.key.clone());
            }
        }
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(mut tree) = ctx.cache.object(key).map(|class| class.tree()) else { return plan };
    let Some(own) = NginxConfigMaps::of(&tree) else { return plan };
    let candidates = own.namespaces().flat_map(|namespace| ctx.cache.all_of(resource::CONFIG_MAPS, namespace));
    let config_maps: Vec<Tree> =
        candidates.filter(|map| own.contains(&map.key.namespace, &map.key.name)).map(|map| map.tree()).collect();
    let known = GlobalGuard::recorded(&tree);
    GlobalGuard::record(&mut tree, &config_maps);
    if GlobalGuard::recorded(&tree) != known {
        plan.write(Write::Update { tree });
    }
    plan
}
