name: Bug report
description: MyDataStore does not do what its manual says
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >
        Report a vulnerability privately, as SECURITY.md describes. Remove passwords and join tokens from what you paste.
        If data is lost or wrong, keep a copy of each node's data directory.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can we reproduce it?
      description: The commands, or for a failure of the simulator its command line and seed.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `mydatastore --version`.
    validations:
      required: true
  - type: textarea
    id: setup
    attributes:
      label: Setup
      description: The number of nodes, their options, how they were installed, the file system and the client library.
  - type: textarea
    id: logs
    attributes:
      label: Status and logs
      description: The output of `mydatastore status`, and the nodes' logs from that time.
      render: text
