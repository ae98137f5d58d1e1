# The pipeline of compose.yaml: it takes GitHub's webhooks, and keeps a record of each push.
run: {hooksAddress: ":8090", behindProxy: true, metricsAddress: ":9645"}
hooks:
  - {name: github, to: github, verify: github, secret: {env: GITHUB_SECRET}}
pipes:
  - name: pushes
    topics: github
    to: pushes
    filter: .headers["X-GitHub-Event"] == "push"
    map: .key = .value.repository.full_name | .value |= {ref, before, after}
    rejects: github.rejected
