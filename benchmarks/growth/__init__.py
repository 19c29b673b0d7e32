"""Times everything that users call, on a home of a company's size and on a tenth of that.

    make bench-growth                            all rows, on Linux; the first run makes the homes
    make bench-growth OPTIONS="block verify"     the rows that contain one of these texts
    make bench-growth OPTIONS="--part busy"      pages during maintenance
    make bench-growth OPTIONS="--part distant"   round trips to PostgreSQL
    make bench-growth OPTIONS="--part project"   a project with 150 and with 1,500 pinned packages
    make bench-growth OPTIONS="install --part project --sizes 60"   a short run of some rows

`homes.py` makes the homes, `site.py` measures a step on one, and `jobs.py` lists the steps.
"""
