package apply

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/moldau/moldau/internal/proto/ident"
)

// Sources says what Load reads.
type Sources struct {
	// Paths are files, directories, or "-" for Stdin. In a directory and those below it, Load reads
	// the files *.yaml and *.yml.
	Paths  []string
	Stdin  io.Reader
	Getenv func(name string) string // for passwords
	// CreateTopics is the value of KAFKA_CREATE_TOPICS, which some container images of Kafka have:
	// "name:partitions:replicas[:cleanup.policy],…". Such topics are created, but never changed.
	CreateTopics string

	// Workers checks a declaration without reading its secrets. Its error joins results of Declaration.Mistake.
	Workers func(*Declaration) (Needs, error)
	// OnlyWorkers skips the other sections, whose passwords and schemas the process of the workers need not have.
	OnlyWorkers bool
}

// Load reads the declarations into a Manifest and checks them, as far as that needs no cluster. The
// error joins a *Mistake, which has the file and the line, for each problem.
func Load(sources Sources) (*Manifest, error) {
	d := &decoder{
		sources:  sources,
		manifest: &Manifest{sections: map[string]bool{}, runUsers: map[string]string{}},
		declared: map[string]position{},
	}
	for _, path := range sources.Paths {
		d.readPath(path)
	}
	d.addToDigest(sources.CreateTopics)
	d.readCreateTopics(sources.CreateTopics)
	return d.manifest, d.mistakes.join()
}

// decoder turns YAML nodes into a Manifest. After a mistake it continues with a zero value.
type decoder struct {
	sources  Sources
	manifest *Manifest
	mistakes mistakes
	declared map[string]position // by a description such as "topic orders"

	file string // the name of the current file
	dir  string // to which its paths are relative
}

// addToDigest extends the hash of all input, by which a node recognizes files that it has applied
// before.
func (d *decoder) addToDigest(input string) {
	digest := sha256.Sum256(append(d.manifest.digest, input...))
	d.manifest.digest = digest[:]
}

// declare reports a second declaration of the same thing.
func (d *decoder) declare(at position, what string) {
	if first, isDeclared := d.declared[what]; isDeclared {
		d.mistakes.addf(at, "%s is already declared at %s", what, first)
		return
	}
	d.declared[what] = at
}

func (d *decoder) readPath(path string) {
	if path == "-" {
		content, err := readLimited("it", d.sources.Stdin)
		if err != nil {
			d.mistakes.addf(position{}, "read standard input: %w", err)
			return
		}
		d.decodeFile("stdin", ".", content)
		return
	}
	files, err := listFiles(path)
	if err != nil {
		d.mistakes.add(position{}, err)
	}
	for _, file := range files {
		content, err := readFile(file)
		if err != nil {
			d.mistakes.add(position{}, err)
			continue
		}
		d.decodeFile(file, filepath.Dir(file), content)
	}
}

// fileBytesMax is room for about 300,000 ACLs.
const fileBytesMax = 32 << 20

func readFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return readLimited(path, file)
}

func readLimited(name string, r io.Reader) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(r, fileBytesMax+1))
	if len(content) > fileBytesMax {
		return nil, fmt.Errorf("%s is larger than %d MiB; if it is the right file, split it", name, fileBytesMax>>20)
	}
	return content, err
}

// listFiles returns path, or the YAML files in it if it is a directory.
func listFiles(path string) ([]string, error) {
	if !isDirectory(path) {
		return []string{path}, nil
	}
	files, err := findYAMLFiles(path)
	if err == nil && len(files) == 0 {
		return nil, fmt.Errorf("%s is a directory without *.yaml or *.yml files "+
			"(Docker mounts an empty directory in the place of a file that does not exist)", path)
	}
	return files, err
}

// findYAMLFiles skips hidden entries, such as those of editors and of a mounted ConfigMap.
func findYAMLFiles(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		switch path := filepath.Join(dir, entry.Name()); {
		case strings.HasPrefix(entry.Name(), "."):
		case isDirectory(path):
			nested, err := findYAMLFiles(path)
			if err != nil {
				return nil, err
			}
			files = append(files, nested...)
		case isYAML(path):
			files = append(files, path)
		}
	}
	return files, nil
}

// isDirectory follows symbolic links.
func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

func isYAML(name string) bool {
	extension := strings.ToLower(filepath.Ext(name))
	return extension == ".yaml" || extension == ".yml"
}

func (d *decoder) decodeFile(name, dir string, content []byte) {
	d.file, d.dir = name, dir
	d.addToDigest(string(content))
	// A file without a final line break may be cut off, and is then not trusted for deletions.
	if !bytes.HasSuffix(content, []byte("\n")) {
		end := position{file: name, line: bytes.Count(content, []byte("\n")) + 1}
		d.manifest.unterminated = append(d.manifest.unterminated, end)
	}
	documents := yaml.NewDecoder(bytes.NewReader(content))
	isEmpty := true
	for {
		var document yaml.Node
		err := documents.Decode(&document)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			d.addSyntaxError(err, content)
			return
		}
		if root := document.Content[0]; !isNull(root) {
			isEmpty = false
			d.decodeDocument(root)
		}
	}
	if isEmpty {
		d.mistakes.addf(position{file: name}, "the file is empty; to declare nothing on purpose, write {}")
	}
}

// passwordAsAlias matches a password in the file that starts with *. The parser would quote it as the name of
// an unknown anchor.
var passwordAsAlias = regexp.MustCompile(`(password|secret|dsn)["']?\s*:\s*\*`)

// addSyntaxError takes the line from the parser's message, "yaml: line 3: …".
func (d *decoder) addSyntaxError(err error, content []byte) {
	at := position{file: d.file}
	message := strings.TrimPrefix(err.Error(), "yaml: ")
	prefix, rest, _ := strings.Cut(message, ": ")
	if line, err := strconv.Atoi(strings.TrimPrefix(prefix, "line ")); err == nil {
		at.line, message = line, rest
	}
	if strings.HasPrefix(message, "unknown anchor") && passwordAsAlias.Match(content) {
		message = "a value that starts with * names no anchor; a password must be {env: NAME} or {file: PATH}"
	}
	d.mistakes.addf(at, "invalid YAML: %s", explainSyntaxError(message))
}

// explainSyntaxError adds the usual cause to the parser's messages about indentation.
func explainSyntaxError(message string) string {
	switch message {
	case "did not find expected '-' indicator", "did not find expected key":
		// The parser names the start of the block, and not the line with the mistake.
		return "the indentation is probably wrong somewhere in the block from this line on (" + message + ")"
	case "found unknown escape character":
		return message + "; put single quotes around a value with a backslash"
	case "mapping values are not allowed in this context":
		return message + "; check the indentation of this line, and quote a value that contains a colon"
	case "found character that cannot start any token":
		return message + "; indent with spaces instead of tabs, and quote a value that starts with @, % or `"
	}
	return message
}

// readRelative reads a file that the current one names.
func (d *decoder) readRelative(path string) (string, error) {
	if !filepath.IsAbs(path) {
		path = filepath.Join(d.dir, path)
	}
	content, err := readFile(path)
	d.addToDigest(string(content))
	// Some editors start a file with this byte order mark.
	return strings.TrimPrefix(string(content), "\uFEFF"), err
}

// readCreateTopics adds the topics of Sources.CreateTopics.
func (d *decoder) readCreateTopics(list string) {
	at := position{file: "KAFKA_CREATE_TOPICS"}
	isSeparator := func(r rune) bool { return strings.ContainsRune(", \t\r\n", r) }
	for _, entry := range strings.FieldsFunc(list, isSeparator) {
		t, err := parseCreateTopic(at, entry)
		if err != nil {
			d.mistakes.addf(at, "%q is not of the form NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY]: %w", entry, err)
			continue
		}
		d.declareTopic(t)
		d.manifest.topics = append(d.manifest.topics, t)
	}
}

func parseCreateTopic(at position, entry string) (topic, error) {
	name, rest, _ := strings.Cut(entry, ":")
	partitions, rest, _ := strings.Cut(rest, ":")
	replicas, policy, _ := strings.Cut(rest, ":")
	t := topic{at: at, name: name, ignoreExisting: true}
	var partitionsErr, replicasErr error
	if partitions != "" {
		t.partitions, partitionsErr = parseCount[int32](partitions)
	}
	if replicas != "" {
		t.replicationFactor, replicasErr = parseCount[int16](replicas)
	}
	if policy != "" {
		t.configs = []setting{{at: at, key: cleanupPolicyKey, value: policy}}
	}
	return t, errors.Join(ident.CheckTopicName(name), partitionsErr, replicasErr)
}
