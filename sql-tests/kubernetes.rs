//! The manifests in k8s/ and their generators.

use std::path::Path;
use std::process::Command;

fn run(script: &str) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("sql-tests/kubernetes")
        .join(script);
    let python = crate::drivers::python().expect("the packages can be installed");
    let ran = Command::new(python)
        .arg("-B")
        .arg(script)
        .arg(crate::program())
        .status();
    assert!(ran.expect("it starts").success());
}

#[test]
fn manifests_match_the_schemas() {
    run("manifests.py");
}

#[test]
#[ignore = "long; runs with ./test all"]
fn rehearsal_with_containers() {
    run("rehearsal.py");
}

#[test]
#[ignore = "needs a Kubernetes; runs with ./test all"]
fn the_chart_on_a_real_kubernetes() {
    let Ok(images) = std::env::var("PYQL_TEST_IMAGES") else {
        return crate::left_out(
            "the chart, since PYQL_TEST_IMAGES names no images in a Kubernetes",
        );
    };
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("sql-tests/kubernetes/chart");
    let ran = Command::new(script).args(images.split(' ')).status();
    assert!(ran.expect("it starts").success());
}
