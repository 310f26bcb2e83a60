# One Flo node. Build from the repository's root:
#
#   docker build -f deploy/Dockerfile -t flo --build-arg COMMIT=$(git rev-parse --short HEAD) .
#
# `flo --version` names the commit; without the argument it tells the version alone. With
# `--build-arg COMPILE=0` the build is minutes shorter, and the node slower.
#
# Clients need a key, so a node needs the cluster's secret: name its file with FLO_SECRET_FILE.
# docs/operate/deploy.md says how to make the first key, and how to turn TLS on.

# The whole image of Python has the compiler that the build needs.
FROM python:3.12 AS build
WORKDIR /src
COPY pyproject.toml setup.py README.md LICENSE ./
COPY flo ./flo
COPY cluster ./cluster
COPY bench ./bench
ARG COMMIT=
ARG COMPILE=1
RUN if [ -n "$COMMIT" ]; then echo "$COMMIT" > flo/COMMIT; fi \
    && python -m venv /opt/flo \
    && FLO_COMPILE="$COMPILE" /opt/flo/bin/pip install --no-cache-dir '.[cel]'

FROM python:3.12-slim
RUN groupadd --gid 10001 flo \
    && useradd --uid 10001 --gid 10001 --home-dir /var/lib/flo --no-create-home flo \
    && install -d -o flo -g flo -m 700 /var/lib/flo
COPY --from=build /opt/flo /opt/flo
COPY --chmod=644 deploy/healthcheck.py /opt/flo/healthcheck.py
ENV PATH=/opt/flo/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    FLO_ACCESS=required \
    FLO_DATA_DIR=/var/lib/flo/data \
    FLO_LISTEN=0.0.0.0:9000 \
    FLO_PEER_LISTEN=0.0.0.0:9500
# By number, so that Kubernetes can tell that it is not root.
USER 10001:10001
VOLUME /var/lib/flo
EXPOSE 9000 9123 9500
# SIGTERM hands leadership over before the node stops.
STOPSIGNAL SIGTERM
# Not /ready: what restarts unhealthy containers would cure no missing majority.
HEALTHCHECK --interval=10s --timeout=10s --start-period=5m \
    CMD ["python", "/opt/flo/healthcheck.py", "/health"]
ENTRYPOINT ["flo", "node"]
