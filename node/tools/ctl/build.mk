# Rewrites the verb reference at the end of docs/reference/cli.md.
.PHONY: cli-reference
cli-reference: $(B)/warrenctl
	@{ sed '/^<!-- Generated/q' docs/reference/cli.md && $(B)/warrenctl help --markdown; } >$(B)/cli.md
	@mv $(B)/cli.md docs/reference/cli.md
