"""Names of popular projects, to recognize typing errors and names of modules."""

from __future__ import annotations

from difflib import get_close_matches

MODULES = {
    "attr": "attrs", "bs4": "beautifulsoup4", "crypto": "pycryptodome", "cv2": "opencv-python",
    "dateutil": "python-dateutil", "docx": "python-docx", "dotenv": "python-dotenv",
    "git": "gitpython", "jose": "python-jose", "jwt": "pyjwt", "magic": "python-magic",
    "mysqldb": "mysqlclient", "openssl": "pyopenssl", "pil": "pillow", "pptx": "python-pptx",
    "serial": "pyserial", "skimage": "scikit-image", "sklearn": "scikit-learn", "yaml": "pyyaml",
    "zmq": "pyzmq",
}  # fmt: skip
"""Modules whose project has another name."""

PROJECTS = """
aiofiles aiohttp airflow alembic altair annotated-types anthropic anyio apache-airflow argon2-cffi
arrow asgiref asyncpg attrs azure-core azure-identity azure-storage-blob babel bcrypt
beautifulsoup4 black bleach blinker bokeh boto3 botocore build cachetools celery certifi cffi
chardet charset-normalizer click cloudpickle colorama contourpy coverage cryptography cycler cython
dask datasets dbt-core debugpy decorator deepdiff defusedxml diffusers distro django
django-cors-headers django-filter djangorestframework dnspython docker docutils duckdb
elasticsearch email-validator faker fastapi filelock flake8 flask flask-cors flask-login
flask-sqlalchemy fonttools fsspec gensim geopandas gitpython google-api-python-client google-auth
google-cloud-bigquery google-cloud-storage gradio graphviz greenlet grpcio grpcio-tools gunicorn
h11 h5py httpcore httpx huggingface-hub hypothesis idna imageio importlib-metadata ipykernel
ipython ipywidgets isort itsdangerous jinja2 jmespath joblib jsonschema jupyter jupyterlab keras
kiwisolver kubernetes langchain langchain-core langchain-openai lightgbm lxml mako markdown
markupsafe marshmallow matplotlib mkdocs mkdocs-material mlflow more-itertools msgpack multidict
mypy mysqlclient nbconvert nbformat networkx nltk nose notebook numba numpy oauthlib onnxruntime
openai opencv-python openpyxl opentelemetry-api opentelemetry-sdk orjson packaging pandas paramiko
passlib pathspec pillow pip pip-tools platformdirs playwright plotly pluggy poetry polars
pre-commit prometheus-client prompt-toolkit protobuf psutil psycopg psycopg2 psycopg2-binary
pyarrow pyasn1 pycparser pycryptodome pydantic pydantic-core pydantic-settings pygments pyjwt
pylint pymongo pymysql pynacl pyopenssl pyparsing pyqt5 pyserial pyspark pytest pytest-asyncio
pytest-cov pytest-django pytest-mock pytest-xdist python-dateutil python-docx python-dotenv
python-multipart pytz pyyaml pyzmq ray redis referencing regex requests requests-oauthlib
requests-toolbelt rich rpds-py rsa ruff s3fs s3transfer safetensors scikit-image scikit-learn scipy
seaborn selenium sentence-transformers sentencepiece sentry-sdk setuptools shapely simplejson six
slack-sdk sniffio snowflake-connector-python soupsieve spacy sphinx sphinx-rtd-theme sqlalchemy
sqlparse starlette statsmodels streamlit sympy tabulate tenacity tensorboard tensorflow tiktoken
timm tokenizers toml tomli tomlkit torch torchaudio torchvision tornado tox tqdm traitlets
transformers twine typer types-requests typing-extensions tzdata ujson urllib3 uv uvicorn uvloop
virtualenv wandb watchdog watchfiles wcwidth websocket-client websockets werkzeug wheel wrapt
xgboost xlrd xlsxwriter yarl zipp zope-interface
""".split()  # noqa: SIM905 - as a list it would have 276 lines


def similar(name: str) -> str | None:
    """Return the popular project that a normalized name probably means, or None."""
    matches = (
        [MODULES[name]] if name in MODULES else get_close_matches(name, PROJECTS, 1, cutoff=0.8)
    )
    return matches[0] if matches and matches[0] != name else None
