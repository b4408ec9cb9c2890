"""What names a deleted run or job goes with it."""
import lab_image
from conftest import IMAGE, wait_until
from deploying import apply, job, list_problems, run


def test_job_failed_names_no_deleted_run(node_with_image):
    node = node_with_image()
    apply(node, job("j", image=IMAGE, command=["false"]))
    failed = node.wait_run(node.submit("j"))["id"]
    wait_until("it is listed",
               lambda: [p["id"] for p in list_problems(node, "job_failed")] == [failed])
    node.cli("runs", "rm", failed)
    (problem,) = list_problems(node, "job_failed")
    assert failed not in str(problem) and problem["help"] == "agent inspect j"


def test_a_deleted_job_loses_its_code_tags(node_with_image, tmp_path):
    node = node_with_image()

    def list_tags():
        return {f"{name}:{tag}" for name in node.http("GET", "/v2/_catalog").json()["repositories"]
                for tag in node.http("GET", f"/v2/{name}/tags/list").json().get("tags") or ()}

    def deploy(name, word, **fields):
        (tmp_path / "word").write_text(word)
        code = {"from": IMAGE, "dir": str(tmp_path), "at": "/"}
        assert apply(node, job(name, code=code, **fields))[0] == 0
        return node.http("GET", f"/v1/jobs/{name}").json()["image"]

    def push_like_code(prefix):
        digest = lab_image.push(node, f"{prefix.partition(':')[0]}:", [lab_image.base_layer()])
        lab_image.push(node, prefix + digest[7:19], [lab_image.base_layer()])
    going = {deploy("gone", "1"), deploy("gone", "2"), deploy("Shared", "3", image="team/x:dev")}
    apply(node, job("user", image=deploy("gone", "named by another job")))
    deploy("ran", "may be retried")
    run(node, "ran")
    deploy("alive", "5")
    for name in "gone", "Shared", "ran":
        node.cli("jobs", "rm", name)
    push_like_code("mine:v1.")  # there has been no job v1
    push_like_code("gone:code-")  # a new apply is under way
    staying = list_tags() - going
    node.stop()
    node.start()  # old revisions are purged at the start, and then once a minute
    wait_until("the tags go", lambda: not list_tags() & going)
    assert list_tags() == staying and run(node, "user") == "named by another job"
