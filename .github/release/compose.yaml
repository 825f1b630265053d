# Cluster of three nodes with the ports 1883, 1884 and 1885:
#
#   docker load -i dunlin-0.6.0-image-amd64.tar
#   echo "SECRET=$(openssl rand -hex 32)" >.env
#   docker compose up --detach
#   docker compose exec one dunlin cluster status
#
# The ports accept anonymous clients, so only this machine can reach them. Before you remove 127.0.0.1 from `ports`,
# replace DUNLIN__ACCESS__ALLOW_ANONYMOUS with DUNLIN__ACCESS__PASSWORD_FILE.
x-node: &node
  image: dunlin:0.6.0
  restart: unless-stopped
  stop_grace_period: 30s
  environment:
    DUNLIN__ACCESS__ALLOW_ANONYMOUS: "true"
    DUNLIN__CLUSTER__JOIN: one:7883,two:7883,three:7883
    DUNLIN__CLUSTER__SECRET: ${SECRET:?create a secret as described at the top of this file}

services:
  one: { <<: *node, hostname: one, ports: ["127.0.0.1:1883:1883"], volumes: ["one:/data"] }
  two: { <<: *node, hostname: two, ports: ["127.0.0.1:1884:1883"], volumes: ["two:/data"] }
  three: { <<: *node, hostname: three, ports: ["127.0.0.1:1885:1883"], volumes: ["three:/data"] }

volumes: { one: {}, two: {}, three: {} }
