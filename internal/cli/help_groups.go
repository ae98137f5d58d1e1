package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// commandGroups are the sections of the help and of the command reference. A command that none of them
// names is listed after them.
var commandGroups = []struct{ title, commands string }{
	{"Run brokers", "serve dev demo"},
	{"Topics and records", "topic produce consume group queue schema run hook pipe streams pg iceberg txn"},
	{"Operate a cluster", "cluster client config apply export backup mirror tier"},
	{"Secure a cluster", "security user token acl quota"},
	{"Diagnose", "debug log bench"},
}

func groupCommands(root *cobra.Command) {
	for _, group := range commandGroups {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title + ":"})
		for _, cmd := range root.Commands() {
			if slices.Contains(strings.Fields(group.commands), cmd.Name()) {
				cmd.GroupID = group.title
			}
		}
	}
}
