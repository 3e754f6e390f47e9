version: "2"
run:
  go: "1.26" # the language version in go.mod; by default, the linter takes the toolchain's
linters: # the standard set: errcheck, govet, ineffassign, staticcheck, unused
  exclusions:
    generated: lax
    presets: [std-error-handling] # a close whose error can tell nothing
formatters:
  enable: [gofmt]
