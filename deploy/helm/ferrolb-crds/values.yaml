# The namespace for pools and advertisements, which this chart creates if it is missing. If empty, no namespace is created.
poolNamespace: metallb-system
