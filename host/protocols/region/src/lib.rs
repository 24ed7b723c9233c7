//! Tells the regions in the European Union from those that only have such a name.
//!
//! Cloud providers use `eu-` for all of Europe: AWS calls London `eu-west-2`. The policy decider and
//! the compliance report share these lists, so they agree on each name. Builds for WebAssembly.

/// Patterns for the European regions and zones outside the EU. `*` stands for any text.
pub const OUTSIDE_EU: &[&str] = &[
    // AWS: London and Zurich, with their zones and zone IDs, and the United Kingdom's isolated region.
    "eu-west-2*",
    "eu-central-2*",
    "euw2*",
    "euc2*",
    "eu-isoe-*",
    // Google Cloud: London and Zurich.
    "europe-west2*",
    "europe-west6*",
    // Country and airport codes, as in IBM's `eu-gb` and Open Telekom Cloud's `eu-ch2`.
    "*-gb*",
    "*-uk*",
    "*-ch",
    "*-ch-*",
    "*-ch1*",
    "*-ch2*",
    "*-no",
    "*-no-*",
    "*-lon*",
    "*-lhr*",
    "*-zrh*",
    "*-osl*",
    // Places, as in Oracle's `eu-zurich-1` and `eu-jovanovac-1`.
    "*london*",
    "*britain*",
    "*england*",
    "*scotland*",
    "*wales*",
    "*kingdom*",
    "*manchester*",
    "*cardiff*",
    "*newport*",
    "*zurich*",
    "*zuerich*",
    "*geneva*",
    "*-bern*",
    "*switzerland*",
    "*swiss*",
    "*liechtenstein*",
    "*vaduz*",
    "*norway*",
    "*stavanger*",
    "*iceland*",
    "*reykjavik*",
    "*serbia*",
    "*belgrade*",
    "*jovanovac*",
    "*russia*",
    "*moscow*",
    "*kyiv*",
    "*turkey*",
    "*istanbul*",
    "*ankara*",
];

/// Patterns for the regions in the EU.
const INSIDE_EU: &[&str] = &[
    "eu",
    "eu-*",
    // The AWS European Sovereign Cloud.
    "eusc-de-*",
    // Google Cloud. `europe-west1*` includes Berlin (10) and Turin (12).
    "europe-west1*",
    "europe-west3*",
    "europe-west4*",
    "europe-west8*",
    "europe-west9*",
    "europe-north1*",
    "europe-north2*",
    "europe-central2*",
    "europe-southwest1*",
    // Azure.
    "westeurope",
    "northeurope",
    "austriaeast",
    "belgiumcentral",
    "denmarkeast",
    "francecentral",
    "francesouth",
    "germanynorth",
    "germanywestcentral",
    "italynorth",
    "polandcentral",
    "spaincentral",
    "swedencentral",
    "swedensouth",
];

/// Whether a region's name, in lower case, places it in the EU. An unknown name does so only if it is
/// `eu` or starts with `eu-`.
pub fn is_in_eu(region: &str) -> bool {
    matches_any(INSIDE_EU, region) && !matches_any(OUTSIDE_EU, region)
}

/// Whether a region's name starts with `eu`, although the region is outside the EU.
pub fn is_misleading(region: &str) -> bool {
    region.starts_with("eu") && matches_any(OUTSIDE_EU, region)
}

fn matches_any(patterns: &[&str], region: &str) -> bool {
    let matches = |pattern: &&str| kgents_wildcard::matches(pattern, region);
    patterns.iter().any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn london_and_zurich_are_outside_the_eu_under_each_providers_name() {
        let names = "eu-west-2 eu-west-2a eu-west-2-wl1-lon-wlz-1 euw2-az1 eu-central-2 eu-central-2c \
            europe-west2 europe-west2-b europe-west6 uksouth ukwest switzerlandnorth norwayeast \
            uk-london-1 eu-zurich-1 eu-dcc-zurich-1 eu-jovanovac-1 eu-gb eu-gb-2 eu-ch2 eu-west-uk \
            eu-london eu-uksouth eu-switzerlandnorth eu-bern eu-oslo eu-moscow europe us-east-1";
        for name in names.split_whitespace() {
            assert!(!is_in_eu(name), "{name}");
        }
    }

    #[test]
    fn the_regions_of_member_states_are_inside() {
        let names = "eu eu-1 eu-west-1 eu-west-1b eu-west-3 eu-central-1 eu-north-1 eu-south-2 eu-de \
            eu-es eu-frankfurt-1 eu-stockholm-1 eu-barcelona eu-berlin eu-munich eu-czechia eu-nordic \
            eu-sweden europe-west1 europe-west10-a europe-north1 westeurope swedencentral";
        for name in names.split_whitespace() {
            assert!(is_in_eu(name) && !is_misleading(name), "{name}");
        }
    }
}
