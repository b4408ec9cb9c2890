name: webhook
code: { from: "node:26", install: npm }
command: [node, src/index.js]
concurrency: 1
triggers:
  hooks:
    - name: push
      verify: github
      secret: github-hook
      when: payload.ref == 'refs/heads/main'
      headers: [X-GitHub-Event]
