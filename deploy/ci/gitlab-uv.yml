# For .gitlab-ci.yml. Set the variable JOB_IMAGE to an image built from dpip's Containerfile.
# Checked against GitLab's schema; untried on GitLab.
test:
  image:
    name: $JOB_IMAGE
    entrypoint: [""]
    docker:
      user: root # the runner restores the cache as root
  variables:
    DPIP_HOST: 127.0.0.1
  cache:
    key: dpip
    paths: [dpip-cache.tar]
  before_script:
    # GitLab caches only files in the checkout. While the job runs, this one is elsewhere.
    - if [ -f dpip-cache.tar ]; then mv dpip-cache.tar ~; fi
    - |
      if [ -f ~/dpip-cache.tar ]; then dpip node restore ~/dpip-cache.tar; fi
      dpip install --target ~/uv uv && export PATH=~/uv/bin:$PATH
      dpip run -- uv sync --locked
      dpip node backup --packages-only ~/dpip-cache.tar
  script:
    - .venv/bin/python -m unittest
  after_script:
    - mv ~/dpip-cache.tar .
