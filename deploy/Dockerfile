# One Flo node. Build from the repository's root:
#
#   docker build -f deploy/Dockerfile -t flo --build-arg COMMIT=$(git rev-parse --short HEAD) .
#
# `flo --version` names the commit; without the argument it tells the version alone.
# The whole image of Python has the compiler that the build needs.
FROM python:3.12 AS build
WORKDIR /src
COPY pyproject.toml setup.py README.md LICENSE ./
COPY flo ./flo
COPY cluster ./cluster
ARG COMMIT=
RUN if [ -n "$COMMIT" ]; then echo "$COMMIT" > flo/COMMIT; fi
RUN python -m venv /opt/flo && FLO_COMPILE=1 /opt/flo/bin/pip install --no-cache-dir '.[cel]'

FROM python:3.12-slim
RUN useradd --system --uid 10001 --home-dir /var/lib/flo --create-home flo
COPY --from=build /opt/flo /opt/flo
ENV PATH=/opt/flo/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    FLO_DATA_DIR=/var/lib/flo/data \
    FLO_LISTEN=0.0.0.0:9000 \
    FLO_PEER_LISTEN=0.0.0.0:9500
USER flo
VOLUME /var/lib/flo
EXPOSE 9000 9123 9500
# SIGTERM hands leadership over before the node stops.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=20s \
    CMD ["flo", "--host", "localhost:9000", "--timeout", "3000", "cluster", "status"]
ENTRYPOINT ["flo", "node"]
