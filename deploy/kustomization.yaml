# Makes the nodes of kubernetes.yaml a mirror. Create the secrets as that file says, then: kubectl apply -k deploy
#
# Clients connect to annulus:7400, or ask the Sentinels at annulus:26379, with the same password.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [kubernetes.yaml]
patches:
  - patch: |
      apiVersion: v1
      kind: Service
      metadata: {name: annulus}
      spec:
        ports:
          - {name: sentinel, port: 26379}
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: annulus}
      spec:
        template:
          spec:
            containers:
              - name: annulus
                ports:
                  - {name: sentinel, containerPort: 26379}
                env:
                  - {name: ANNULUS_LAYOUT, value: mirror}
                  - {name: ANNULUS_SENTINEL_LISTEN, value: "[::]:26379"}
                  - {name: ANNULUS_SENTINEL_PASSWORD_FILE, value: /etc/annulus/password}
