apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: flo
spec:
  template:
    spec:
      containers:
        - name: flo
          env:
            # All requests come from the balancers' addresses.
            - name: FLO_HTTP_ADDRESS_REQUESTS_MAX
              value: "1024"
