# A cluster of three nodes, with HTTPS on ports 7070 to 7072 of this machine, and `connect()` on
# ports 7100 to 7102:
#
#   cordillera cert create certs --host node-1,node-2,node-3
#   chmod 700 certs && chmod 644 certs/node/tls.key   # the containers run as another user
#   docker compose up --wait
name: cordillera

x-node: &node
  build: .
  command:
    - start
    - --data=/data
    - --http=0.0.0.0:7070
    - --peer=0.0.0.0:7100
    - --join=node-1:7100,node-2:7100,node-3:7100
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits:
    nofile: 65536
  healthcheck:
    test: [CMD, cordillera, wait, ready, --timeout, 3s]
    interval: 5s
    start_period: 1m

services:
  node-1:
    <<: *node
    environment:
      CORDILLERA_TLS_DIR: /certs
      CORDILLERA_ADVERTISE: node-1:7100
    ports: ["127.0.0.1:7070:7070", "127.0.0.1:7100:7100"]
    volumes: ["data-1:/data", "./certs/node:/certs:ro"]
  node-2:
    <<: *node
    environment:
      CORDILLERA_TLS_DIR: /certs
      CORDILLERA_ADVERTISE: node-2:7100
    ports: ["127.0.0.1:7071:7070", "127.0.0.1:7101:7100"]
    volumes: ["data-2:/data", "./certs/node:/certs:ro"]
  node-3:
    <<: *node
    environment:
      CORDILLERA_TLS_DIR: /certs
      CORDILLERA_ADVERTISE: node-3:7100
    ports: ["127.0.0.1:7072:7070", "127.0.0.1:7102:7100"]
    volumes: ["data-3:/data", "./certs/node:/certs:ro"]

volumes:
  data-1:
  data-2:
  data-3:
