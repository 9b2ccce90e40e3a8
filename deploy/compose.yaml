# A cluster of three nodes on one machine, which save their values in their volumes. Before the first start, run this
# beside the file:
#
#   openssl rand -base64 32 > cluster-secret && openssl rand -base64 24 > password
#   chmod 600 cluster-secret password && sudo chown 65532 cluster-secret password
#
# Then `docker compose up -d`, and: redis-cli -p 7400 -a "$(sudo cat password)" --no-auth-warning ping
#
# Clients use any of the ports 7400 to 7402, or ask the Sentinels at 26379 to 26381, with the same password.
# This file names no layout and no durability, so a cluster that the volumes already hold keeps its own.
name: annulus

x-node: &node
  image: annulus:0.8.1-dev
  restart: unless-stopped
  # A stopping node waits up to 60 s for a recovery that depends on it, and then saves its last changes.
  stop_grace_period: 120s
  read_only: true
  # For the files of a backup or a restore through `docker compose exec`.
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A node takes up to 60% of its limit for keys and values.
  mem_limit: 2g
  secrets: [cluster-secret, password]
  healthcheck:
    test: [CMD, /usr/bin/annulus, cluster, leader, --password-file, /run/secrets/password]
    start_period: 5m

x-options: &options
  ANNULUS_LISTEN: 0.0.0.0:7400
  ANNULUS_PEER_LISTEN: 0.0.0.0:7500
  ANNULUS_JOIN: n1:7500,n2:7500,n3:7500
  ANNULUS_BOOTSTRAP_EXPECT: "3"
  ANNULUS_CLUSTER_SECRET_FILE: /run/secrets/cluster-secret
  ANNULUS_PASSWORD_FILE: /run/secrets/password
  ANNULUS_SENTINEL_LISTEN: 0.0.0.0:26379
  ANNULUS_SENTINEL_PASSWORD_FILE: /run/secrets/password

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:26379:26379"]
    volumes: ["n1:/var/lib/annulus"]
    environment:
      <<: *options
      ANNULUS_ID: n1
      ANNULUS_ADVERTISE: localhost:7400
      ANNULUS_PEER_ADVERTISE: n1:7500
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:7401:7400", "127.0.0.1:26380:26379"]
    volumes: ["n2:/var/lib/annulus"]
    environment:
      <<: *options
      ANNULUS_ID: n2
      ANNULUS_ADVERTISE: localhost:7401
      ANNULUS_PEER_ADVERTISE: n2:7500
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:7402:7400", "127.0.0.1:26381:26379"]
    volumes: ["n3:/var/lib/annulus"]
    environment:
      <<: *options
      ANNULUS_ID: n3
      ANNULUS_ADVERTISE: localhost:7402
      ANNULUS_PEER_ADVERTISE: n3:7500

volumes: {n1: {}, n2: {}, n3: {}}

secrets:
  cluster-secret: {file: ./cluster-secret}
  password: {file: ./password}
