# By default, runs `warren up` with SQLite in the /data volume. A command such as `run web` runs one process type.

# Debian 13's SQLite has the WAL-reset bug, which can corrupt the database. py-rattler is conda's client library.
FROM python:3.14-slim AS sqlite
COPY docker/fetch_sqlite.py ./
RUN pip install --no-cache-dir py-rattler==0.30.0 && python fetch_sqlite.py /opt/sqlite

FROM python:3.14-slim AS build
WORKDIR /source
RUN python -m venv --without-pip /opt/warren
COPY requirements.txt ./
# Remove the packages' tests and translation sources.
RUN pip --python /opt/warren/bin/python install --no-cache-dir --require-hashes -r requirements.txt \
    && find /opt/warren/lib \( -type d -name tests -o -name '*.po' \) -prune -exec rm -r {} +
COPY pyproject.toml README.md LICENSE ./
COPY dashboard dashboard
COPY brokers brokers
COPY templates templates
COPY static static
# The manual is built into the package.
COPY mkdocs.yml CHANGELOG.md CONTRIBUTING.md SECURITY.md ./
COPY docs docs
COPY benchmarks/README.md benchmarks/
COPY docker/README.md docker/
RUN pip --python /opt/warren/bin/python install --no-cache-dir --no-deps .
# Collect static files at build time, because the container's file system is read-only.
ENV WARREN_STATIC_DIR=/opt/warren/pages/static
RUN WARREN_DATA_DIR=/tmp/build /opt/warren/bin/warren prepare --files-only

FROM python:3.14-slim
ENV PATH=/opt/warren/bin:$PATH \
    PYTHONDONTWRITEBYTECODE=1 \
    WARREN_DATA_DIR=/data \
    WARREN_HOST=0.0.0.0 \
    WARREN_STATIC_DIR=/opt/warren/pages/static
COPY --from=sqlite /opt/sqlite /opt/sqlite
RUN echo /opt/sqlite >/etc/ld.so.conf.d/00-sqlite.conf && ldconfig \
    && python -c 'import sqlite3; assert sqlite3.sqlite_version_info >= (3, 51, 3), sqlite3.sqlite_version'
COPY --from=build /opt/warren /opt/warren
RUN install --directory --owner=10001 --group=10001 --mode=0700 /data
USER 10001:10001
VOLUME /data
EXPOSE 8000
# Use http.client, because urllib.request would go through a proxy set in the environment.
HEALTHCHECK --interval=15s --timeout=5s --start-period=60s \
    CMD ["python", "-c", "import http.client as h, os, sys; p = os.environ.get('WARREN_PORT', ''); c = h.HTTPConnection('127.0.0.1', int(p) if p.isdigit() else 8000, timeout=4); c.request('GET', '/healthz'); sys.exit(c.getresponse().status != 200)"]
ENTRYPOINT ["warren"]
CMD ["up"]
