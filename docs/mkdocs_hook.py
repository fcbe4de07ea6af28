# SPDX-License-Identifier: MIT
"""A hook for MkDocs. The pages link to files outside docs/, such as the README, but MkDocs reads only that directory.
So replace its files by those of the repository that the navigation reaches through links, each with its path in the repository."""
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[1]


def paths_in(navigation: Any) -> Iterator[str]:
    if isinstance(navigation, str):
        yield navigation
    else:
        for entry in navigation.values() if isinstance(navigation, dict) else navigation:
            yield from paths_in(entry)


def on_files(files: Files, config: Any) -> Files:
    paths = list(paths_in(config["nav"]))
    for path in paths:  # the list grows meanwhile
        if path.endswith(".md"):
            for link in re.findall(r"\]\(([^)#:]+)[#)]", (ROOT / path).read_text()):
                target = os.path.normpath(os.path.join(os.path.dirname(path), link))
                if target not in paths and (ROOT / target).is_file():
                    paths.append(target)
    of_theme = [file for file in files if not Path(file.abs_src_path).is_relative_to(config["docs_dir"])]
    return Files(of_theme + [File(path, str(ROOT), config["site_dir"], config["use_directory_urls"]) for path in paths])
