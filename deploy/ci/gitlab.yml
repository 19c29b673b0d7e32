# For .gitlab-ci.yml. Set the variable JOB_IMAGE to an image built from dpip's Containerfile.
# Checked against GitLab's schema; untried on GitLab.
test:
  image:
    name: $JOB_IMAGE
    entrypoint: [""]
    docker:
      user: root # the runner restores the cache as root
  variables:
    DPIP_HOME: $CI_PROJECT_DIR/.dpip
    DPIP_HOST: 127.0.0.1
  cache:
    key: dpip
    paths: [.dpip]
  before_script:
    - python3 -m venv .venv
    - dpip install -r requirements.txt
    - dpip node stop
  script:
    - .venv/bin/python -m unittest
