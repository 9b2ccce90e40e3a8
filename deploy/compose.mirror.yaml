# Makes the nodes of compose.yaml a mirror. Create the secrets as that file says, then:
#
#   docker compose -f compose.yaml -f compose.mirror.yaml up -d
#
# Clients use any of the ports 7400 to 7402, or ask the Sentinels at 26379 to 26381, with the same password.
name: annulus-mirror

x-mirror: &mirror
  ANNULUS_LAYOUT: mirror
  ANNULUS_SENTINEL_LISTEN: 0.0.0.0:26379
  ANNULUS_SENTINEL_PASSWORD_FILE: /run/secrets/password

services:
  n1: {environment: *mirror, ports: ["127.0.0.1:26379:26379"]}
  n2: {environment: *mirror, ports: ["127.0.0.1:26380:26379"]}
  n3: {environment: *mirror, ports: ["127.0.0.1:26381:26379"]}
