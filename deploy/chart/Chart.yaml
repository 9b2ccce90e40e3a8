apiVersion: v2
name: annulus
description: A distributed key-value store that speaks the Redis protocol
# Both are the version of the program.
version: 0.8.1-dev
appVersion: 0.8.1-dev
# The backup job has a podFailurePolicy. The value `zones` needs 1.35.
kubeVersion: ">=1.26.0-0"
