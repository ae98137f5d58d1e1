package pipe

import (
	"regexp"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/config"
)

// readExpression returns the argument of a flag, or the content of the file that it names as @FILE. An empty one
// is refused, because an unset variable or a truncated file would turn a mask off.
func readExpression(flag, argument string) (string, error) {
	if path, isFile := command.CutFile(argument); isFile {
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

var secretArgument = regexp.MustCompile(`^([A-Za-z_]\w*)=(.+)$`)

// A secretReader returns the content of a named secret.
type secretReader func(name string, source command.Secret) (string, error)

func realSecrets(env command.Environ) secretReader {
	return func(_ string, source command.Secret) (string, error) { return source.Read(env) }
}

// namesAsSecrets is for a check or a trial on a machine that need not have the secrets.
func namesAsSecrets(name string, _ command.Secret) (string, error) { return name, nil }

// readSecrets returns the secrets of --secret-file and --secret-env. An error does not repeat an argument,
// which may be the secret itself by mistake.
func readSecrets(read secretReader, files, variables []string) (recordjson.Secrets, error) {
	secrets := recordjson.Secrets{}
	for i, argument := range slices.Concat(files, variables) {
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
		text, err := read(name, secret)
		if err != nil {
			return nil, command.BlameFlag("secret-file", command.Usagef("the secret %s: %v", name, err))
		}
		secrets[name] = []byte(text)
	}
	return secrets, nil
}
