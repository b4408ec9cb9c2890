"""Every link of every page leads to a file and, where it names one, to a heading."""
import re
import subprocess

from conftest import TOP

MANUAL = TOP / "packaging/manual"


def prose(page):
    return re.sub(r"^(?:    |\t).*|`[^`\n]*`", "", page.read_text(), flags=re.M)


def anchors(page):
    headings = re.findall(r"^#+ (.*)", page.read_text(), re.M)
    return {re.sub(r"[^\w -]", "", h).lower().replace(" ", "-") for h in headings}


def broken(pages):
    found = []
    for page in pages:
        for file, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", prose(page)):
            target = page.parent / file if file else page
            if not target.exists() or (anchor and anchor not in anchors(target)):
                found.append(f"{page}: {file}#{anchor}")
    return found


def test_links_in_the_tree():
    pages = [TOP / "README.md", *(page for folder in ("agent", "common", "packaging", "tests")
                                  for page in (TOP / folder).rglob("*.md"))]
    assert len(pages) > 60
    assert broken(pages) == []


def test_links_of_the_installed_pages(tmp_path):
    subprocess.run([TOP / "packaging/gen-docs", tmp_path], check=True)
    assert "](manual/tutorial.md)" in (tmp_path / "README.md").read_text()
    assert broken(tmp_path.rglob("*.md")) == []


def test_the_index_names_every_page():
    named = set(re.findall(r"\]\(([\w-]+\.md)\)", (MANUAL / "README.md").read_text()))
    assert named == {page.name for page in MANUAL.glob("*.md")} - {"README.md"}
