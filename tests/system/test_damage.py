"""A node whose database is damaged says so at its start, and does not try again and again."""
import pytest


@pytest.mark.parametrize("name", ["agent.db", "table.db", "images.db"])
def test_a_damaged_database_is_named_and_its_remedy_works(node, name):
    node.stop()
    path = node.data / "db" / name
    whole = path.read_bytes()
    for damaged in b"", bytes(4096) + whole[4096:], whole[:4096].ljust(len(whole), b"\0"):
        path.write_bytes(damaged)
        logged = len(node.log())
        node.start(wait=False)
        assert node.process.wait(20) == 2
        log = node.log()[logged:]
        assert f"{path} is damaged" in log and "move the file away" in log
        assert path.read_bytes() == damaged
    path.unlink()
    node.start()
