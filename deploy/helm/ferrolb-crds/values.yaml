# The namespace of the pools and advertisements, which this chart creates. Empty: it exists already.
poolNamespace: metallb-system
