"""Step 2: from an `InstallTask` to a `Plan`, the files that pip, uv, poetry or pdm would install.

A task is one project on one Python and platform. `planner.py` is the way in, and `plan.py` has the
result. A plan is the sum of smaller ones: for locked packages (`locked.py`), requirements
(`unlocked.py`), git dependencies (`repositories.py`), builds, and what real runs have fetched
(`from_recordings.py`).

All of them look at indexes through one `IndexView`. It shows only what the home has stored, or else
asks the node (`fetching/node_view.py`). So `dpip prefetch` and its `--check` choose by the same
code. A `Concern` is a reason why an install may fail offline. Where a function returns a result or
a concern, the concern says why there is no result.

## The loops

What has to be solved often shows only in a solution. So several functions solve, learn something
from the result, and solve again, until nothing changes. From the outermost to the innermost:

1. `fetch` in `fetching/fetch.py` plans, downloads, and plans again. A downloaded source archive
   shows its build requirements. It ends when there is nothing new to download.
   `plan_without_wheels` beside it is the same loop, but downloads no wheels.
2. `Planner._with_builds` adds the requirements of each build, which may have to be built in turn.
   It ends when all builds are planned.
3. `RequirementsPlanner._with_git` follows git dependencies. A package in the solution may require
   another repository. It ends when the solution names no new one.
4. `RequirementsPlanner._on_newer_systems` solves for the newest version of the system, then for the
   newest one that cannot run that solution, and so on. It ends at the version of the target.
5. `ToolSolver.solve` adds the dependencies that recorded builds have shown for the chosen source
   archives. It ends when these stay the same, or after `MAX_AMENDMENTS`.
6. `SearchAsPip.solve`, for pip only, allows the pre-releases that the solution asks for, and
   excludes what pip would refuse. It ends when pip would accept all. If there is no solution, or
   none after `MAX_SEARCHES`, it starts over with only final releases of the refused packages.
7. `ToolSolver._without_git` keeps from the resolver the names that any metadata requires from git.
   It ends when the search reads no further such name.
8. The resolver (`resolver/resolve.py`), for poetry and pdm, asks the supplemental sources for the
   names that the other indexes cannot provide. It ends when there is no further such name.

In a usual project, each loop ends after one or two rounds. Repeating is cheap too, because
`ToolSolver` remembers the result of each request. If a solution for pip has a pre-release, loops 3
to 8 run twice: once by the rules of the newest pip, and once by those of the oldest. They also run
again without each release that current tools skip for its invalid requirements.
"""
