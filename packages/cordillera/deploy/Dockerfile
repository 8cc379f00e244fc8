# Build in this directory: docker build -t cordillera:0.1.0 .
# Tarballs from `npm pack` in this directory are installed instead of the published release.
FROM node:26-slim
ARG VERSION=0.1.0

RUN --mount=type=bind,target=/context \
    npm install --prefix /opt/cordillera --cache /tmp/npm --no-audit --no-fund \
      $(ls /context/*.tgz 2>/dev/null || echo "cordillera@$VERSION") \
    && rm -rf /tmp/npm \
    && install -d -o 1000 -g 1000 /data
ENV PATH=/opt/cordillera/node_modules/.bin:$PATH

# The user "node". Kubernetes can only verify a numeric user.
USER 1000:1000
VOLUME /data
EXPOSE 7070 7100
HEALTHCHECK --start-period=10m CMD ["cordillera", "wait", "alive", "--timeout", "5s"]

ENTRYPOINT ["cordillera"]
# A single node. Set CORDILLERA_TLS_DIR to a mounted directory, or set CORDILLERA_INSECURE=true.
# See compose.yaml for a cluster.
CMD ["start", "--data=/data", "--http=0.0.0.0:7070", "--init"]
