package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
)

// TestCommandsInGuides checks every moldau command line in the documents against the command tree.
func TestCommandsInGuides(t *testing.T) {
	t.Parallel()
	repository := os.DirFS("../..")
	var names []string
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "docs/*/*/*.md", "examples/*/*.md"} {
		matches, err := fs.Glob(repository, pattern)
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, matches...)
	}
	checked := 0
	for _, name := range names {
		if name == "CHANGELOG.md" {
			continue
		}
		text, err := fs.ReadFile(repository, name)
		if err != nil {
			t.Fatal(err)
		}
		for _, command := range findDocumentedCommands(string(text)) {
			checked++
			if err := command.check(newCommandTree()); err != nil { // the flags keep their values
				t.Errorf("%s:%d: moldau %s: %v", name, command.line, strings.Join(command.words, " "), err)
			}
		}
	}
	if checked < 100 {
		t.Errorf("found only %d commands in the documents", checked)
	}
}

func TestCheckDocumentedCommands(t *testing.T) {
	t.Parallel()
	root := newCommandTree()
	for markdown, want := range map[string]string{
		"Run `moldau topic create`.":                               "",
		"Run `moldau topic create NAME -p N`.":                     "",
		"Run `moldau topic make`.":                                 `unknown command "make"`,
		"Run `moldau topic list --no-such-flag`.":                  "unknown flag --no-such-flag",
		"```sh\nmoldau queue work q -- sh -c 'a | b' # x\n```":     "",
		"```sh\nmoldau topic create\n```":                          "missing argument",
		"```sh\necho a | bin/moldau produce t \\\n  --acks 2\n```": "must be one of",
		"```sh\nuntil moldau cluster well; do sleep 1; done\n```":  `unknown command "well"`,
		"```sh\ngo run ./cmd/moldau demo -Y\n```":                  "unknown flag -Y",
		"```sh\nkubectl exec moldau-0 -- moldau topic ls\n```":     `unknown command "ls"`,
	} {
		commands := findDocumentedCommands(markdown)
		if len(commands) != 1 {
			t.Errorf("%q: found %d commands, want 1", markdown, len(commands))
			continue
		}
		err := commands[0].check(root)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got the error %v, want %q", markdown, err, want)
		}
	}
}

func newCommandTree() *cobra.Command {
	root := newRoot(&command.CLI{})
	command.InitHelpAndCompletion(root)
	root.InitDefaultHelpCmd()
	root.InitDefaultVersionFlag()
	return root
}

// documentedCommand is a command line in a document.
type documentedCommand struct {
	line  int
	words []string // without the program's name
	// isComplete is true in a code block. A sentence may name a command without its arguments.
	isComplete bool
}

var (
	inlineCode = regexp.MustCompile("`([^`]+)`")
	// programAtStart matches the program's name where a shell would run it.
	programAtStart = regexp.MustCompile(`(?:^|[|;(&] *|\$ |-- |until |do |go run )\s*(?:bin/|\./cmd/)?moldau `)
	// shellToken matches an operator or a comment, which ends a command, or else a word.
	shellToken = regexp.MustCompile(`(\d?[<>]|\\?[|;&)#])|(?:'[^']*'|"[^"]*"|\$\([^)]*\)|[^\s|;&)<>'"])+`)
	// placeholder matches a value that the reader or the shell has to replace.
	placeholder = regexp.MustCompile(`^[A-Z][A-Z_:,]*$|\$|…|\.\.\.`)
)

// findDocumentedCommands returns the commands in the shell blocks and the inline code of a document.
func findDocumentedCommands(markdown string) (commands []documentedCommand) {
	var isInBlock, isInShellBlock bool
	continued := ""
	for i, line := range strings.Split(markdown, "\n") {
		var snippets []string
		language, isFence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case isFence:
			isInBlock = !isInBlock
			isInShellBlock = language == "sh" || language == "console"
		case isInShellBlock && strings.HasSuffix(line, `\`):
			continued += strings.TrimSuffix(line, `\`)
		case isInShellBlock:
			snippets = []string{continued + line}
			continued = ""
		case !isInBlock:
			for _, match := range inlineCode.FindAllStringSubmatch(line, -1) {
				snippets = append(snippets, match[1])
			}
		}
		for _, snippet := range snippets {
			for _, match := range programAtStart.FindAllStringIndex(snippet, -1) {
				words := splitShellWords(snippet[match[1]:])
				commands = append(commands, documentedCommand{line: i + 1, words: words, isComplete: isInShellBlock})
			}
		}
	}
	return commands
}

// splitShellWords returns the words of the first command in text.
func splitShellWords(text string) (words []string) {
	for _, match := range shellToken.FindAllStringSubmatch(text, -1) {
		if isOperator := match[1] != ""; isOperator {
			break
		}
		words = append(words, strings.Trim(match[0], `'"`))
	}
	return words
}

// check reports an unknown command or flag, an invalid value, or a wrong number of arguments.
func (d documentedCommand) check(root *cobra.Command) error {
	cmd := root
	var args []string
	for rest := d.words; len(rest) > 0; {
		word := rest[0]
		rest = rest[1:]
		var err error
		switch {
		case word == "--help":
			return nil
		case word == "--":
			return nil // the rest is a command of another program
		case strings.HasPrefix(word, "-") && word != "-":
			rest, err = d.checkFlag(cmd, word, rest)
		case !command.TakesOnlySubcommands(cmd) && !hasSubcommand(cmd, word):
			args = append(args, word)
		case placeholder.MatchString(word):
			return nil
		default:
			cmd, err = findSubcommand(cmd, word)
		}
		if err != nil {
			return err
		}
	}
	isSynopsis := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "[") })
	if !d.isComplete || isSynopsis {
		return nil
	}
	return cmd.ValidateArgs(args)
}

func hasSubcommand(parent *cobra.Command, name string) bool {
	_, err := findSubcommand(parent, name)
	return err == nil
}

func findSubcommand(parent *cobra.Command, name string) (*cobra.Command, error) {
	for _, cmd := range parent.Commands() {
		if cmd.Name() == name || cmd.HasAlias(name) {
			return cmd, nil
		}
	}
	return nil, fmt.Errorf("unknown command %q", name)
}

// checkFlag checks the flag in word and its value. It returns the words that follow them.
func (d documentedCommand) checkFlag(cmd *cobra.Command, word string, rest []string) ([]string, error) {
	name, value, hasValue := strings.Cut(word, "=")
	flag := cmd.Flag(strings.TrimPrefix(name, "--"))
	if isShorthand := len(name) == len("-p"); isShorthand {
		flag = cmp.Or(cmd.LocalFlags().ShorthandLookup(name[1:]), cmd.InheritedFlags().ShorthandLookup(name[1:]))
	}
	if flag == nil {
		return nil, fmt.Errorf("unknown flag %s", name)
	}
	if isSwitch := flag.NoOptDefVal != ""; isSwitch && !hasValue {
		return rest, nil
	}
	switch {
	case hasValue:
	case len(rest) > 0:
		value = rest[0]
		rest = rest[1:]
	case d.isComplete:
		return nil, errors.New(name + " lacks its value")
	default:
		return nil, nil
	}
	flag.Changed = true // the expected arguments may depend on it
	if placeholder.MatchString(value) {
		return rest, nil
	}
	if err := flag.Value.Set(value); err != nil {
		return nil, fmt.Errorf("%s %s: %w", name, value, err)
	}
	return rest, nil
}
