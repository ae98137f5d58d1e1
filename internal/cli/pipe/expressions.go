package pipe

import (
	"regexp"
	"strings"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// readExpression returns the argument of a flag, or the content of the file that it names as @FILE. An empty one
// is refused, because an unset variable or a truncated file would turn a mask off.
func readExpression(flag, argument string) (string, error) {
	path, isFile := strings.CutPrefix(argument, "@")
	if isFile && !strings.ContainsAny(path, `"|`) { // otherwise it begins with a format of jq, such as @uri
		content, err := command.ReadLimited(path)
		if err != nil {
			return "", command.Usagef("%s: %v", flag, err)
		}
		argument = config.DecodeByteOrderMark(content)
	}
	argument = strings.TrimSpace(argument)
	if argument == "" {
		return "", command.Usagef("%s is empty", flag)
	}
	return argument, nil
}

// joinExpressions reads the arguments of a flag, and combines them with an operator.
func joinExpressions(flag string, arguments []string, operator string) (string, error) {
	var expressions []string
	for _, argument := range arguments {
		expression, err := readExpression(flag, argument)
		if err != nil {
			return "", err
		}
		expressions = append(expressions, expression)
	}
	if len(expressions) < 2 {
		return strings.Join(expressions, ""), nil
	}
	// The line breaks end their comments.
	return "(" + strings.Join(expressions, "\n) "+operator+" (") + "\n)", nil
}

// describeExpressions returns the flags for the status. Each expression may be empty.
func describeExpressions(filter, route, edit string) string {
	var flags []string
	add := func(flag, expression string) {
		if expression != "" {
			flags = append(flags, flag+" "+humanize.ShellWord(recordjson.WithoutStrings(expression)))
		}
	}
	add("--filter", filter)
	add("--to", route)
	add("--map", edit)
	return strings.Join(flags, " ")
}

var secretArgument = regexp.MustCompile(`^([A-Za-z_]\w*)=(.+)$`)

// readSecrets returns the secrets of --secret-file and --secret-env. An error does not repeat an argument,
// which may be the secret itself by mistake.
func readSecrets(env command.Environ, files, variables []string) (recordjson.Secrets, error) {
	secrets := recordjson.Secrets{}
	for i, argument := range append(files, variables...) {
		parts := secretArgument.FindStringSubmatch(argument)
		if parts == nil {
			return nil, command.Usagef("expected --secret-file NAME=FILE or --secret-env NAME=VARIABLE")
		}
		name, source := parts[1], parts[2]
		if secrets[name] != nil {
			return nil, command.Usagef("the secret %s is given twice", name)
		}
		secret := command.Secret{Variable: source}
		if i < len(files) {
			secret = command.Secret{File: source}
		}
		text, err := secret.Read(env)
		if err != nil {
			return nil, command.Usagef("the secret %s: %v", name, err)
		}
		secrets[name] = []byte(text)
	}
	return secrets, nil
}
