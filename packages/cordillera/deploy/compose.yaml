# A cluster of three nodes, with HTTP on ports 7070 to 7072 of this machine:
#
#   echo "CLUSTER_SECRET=$(openssl rand -hex 32)" > .env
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
    - --cluster-secret-file=/run/secrets/cluster-secret
    # The containers share processors, so splitting ranges for load would not help.
    - --locality=host=compose
  secrets: [cluster-secret]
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
      CORDILLERA_ADVERTISE: node-1:7100
    ports: ["127.0.0.1:7070:7070"]
    volumes: ["data-1:/data"]
  node-2:
    <<: *node
    environment:
      CORDILLERA_ADVERTISE: node-2:7100
    ports: ["127.0.0.1:7071:7070"]
    volumes: ["data-2:/data"]
  node-3:
    <<: *node
    environment:
      CORDILLERA_ADVERTISE: node-3:7100
    ports: ["127.0.0.1:7072:7070"]
    volumes: ["data-3:/data"]

volumes:
  data-1:
  data-2:
  data-3:

secrets:
  cluster-secret:
    environment: CLUSTER_SECRET
