package apply

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func loadText(text string) (*Manifest, error) {
	getenv := func(name string) string { return map[string]string{"PASSWORD": "hunter2\n"}[name] }
	return Load(Sources{Paths: []string{"-"}, Stdin: strings.NewReader(text), Getenv: getenv})
}

func TestEmptyConfigs(t *testing.T) {
	for _, section := range []string{"topics", "queues", "groups"} {
		if _, err := loadText(section + ":\n- name: a\n  configs:\n    # none yet\n"); err != nil {
			t.Errorf("%s: %v", section, err)
		}
	}
}

func TestMistakesHaveTheirLine(t *testing.T) {
	const topicWith = "topics:\n- name: a\n  configs:\n    "
	for text, want := range map[string]string{
		"":                                                "stdin: the file is empty",
		"# nothing\n---\n":                                "stdin: the file is empty",
		"topics:\n":                                       "stdin:1: topics must be a list",
		"topic: []":                                       `stdin:1: unknown field "topic"`,
		"topics:\n\t- a":                                  "stdin:2: invalid YAML",
		"topics:\n- orders":                               "stdin:2: topics must consist of key: value pairs",
		"topics:\n- name:":                                "stdin:2: name has no value",
		"topics:\n- name: a/":                             "stdin:2: ",
		"x-a: &a {<<: *a}\ntopics: [*a]":                  "merges a mapping into itself",
		"topics: []\ntopics: []":                          "stdin:2: topics is already set in line 1",
		"topics:\n- name: !env A":                         "stdin:2: name has the YAML tag !env",
		"topics:\n- name: a\n  replicas: 3":               `stdin:3: unknown field "replicas"`,
		"topics:\n- name: a\n  partitions: 010":           `stdin:3: partitions: "010" may be octal`,
		"topics:\n- name: a\n  partitions: 0":             "stdin:3: partitions: 0 is less than 1",
		"topics:\n- name: a\n  partitions: 1.5":           "stdin:3: partitions: \"1.5\" is not a whole number",
		"topics:\n- name: a\n  replicationFactor: 65537":  "stdin:3: replicationFactor: 65537 is out of range",
		"topics: [{name: a}]\n---\ntopics: [{name: a}]":   "stdin:3: topic a is already declared at stdin:1",
		"topics:\n- name: a.b\n- name: a_b":               "stdin:3: topic a_b differs from the one at stdin:2 only",
		"topics:\n  - name: a\n   partitions: 1":          "the indentation is probably wrong",
		"topics:\n- name: a\n partitions: 1":              "the indentation is probably wrong",
		"topics:\n- name: a\n    partitions: 1":           "stdin:3: invalid YAML: mapping values are not allowed in this",
		"clusterConfigs:\n":                               "stdin:1: clusterConfigs must consist of key: value pairs",
		topicWith + "retenton.ms: 1":                      "did you mean retention.ms?",
		topicWith + "retention.ms:":                       "stdin:4: retention.ms has no value",
		topicWith + "retention.ms: 1M":                    "stdin:4: retention.ms: \"1M\" is not a whole number, or",
		topicWith + "retention.ms: -1d":                   "stdin:4: retention.ms: \"-1d\" is negative",
		topicWith + "retention.ms: 0x10":                  "stdin:4: retention.ms: \"0x10\" is not",
		topicWith + "flush.ms: 9.223372036854776e+18":     "stdin:4: flush.ms: \"9.223372036854776e+18\" is out of",
		topicWith + "preallocate: no":                     "stdin:4: preallocate=\"no\"",
		"clusterConfigs:\n  retention.ms: 1":              "did you mean log.retention.ms?",
		"clusterConfigs:\n  log.dirs: /a":                 "stdin:2: log.dirs cannot be changed while",
		"queues:\n- {name: q, backoff: 5}":                "stdin:2: backoff: 5 needs a unit",
		"queues:\n- {name: q, orderByKey: yes}":           "stdin:2: orderByKey: \"yes\" is not true or false",
		"users:\n- {name: User:a}":                        "stdin:2: User:a is a principal",
		"users:\n- {name: a, password: {env: NONE}}":      "the environment variable NONE is not set",
		"acls:\n- {principal: a, operations: read}":       "stdin:2: the ACL has no resource",
		"quotas:\n- {user: '*', limits: {}}":              "stdin:2: user: * is not a wildcard",
		"quotas:\n- {limits: {request_percentage: .inf}}": "stdin:2: request_percentage: \".inf\" is not a number",
		"schemas:\n- {subject: s}":                        "stdin:2: a subject needs either file or schema",
		"schemas:\n- {subject: s, file: none.avsc}":       "stdin:2: open none.avsc",

		"acls:\n- {principal: a, operations: write, group: g}":             "none of the operations applies to group",
		"acls:\n- {principal: a, operations: read, topic: a*}":             "would match only a literal *",
		"acls:\n- {principal: a, operations: read, topic: a, host: []}":    "host is empty",
		"acls:\n- {principal: a, operations: read, topic: a, deny: yes}":   "is not true or false",
		"acls:\n- {principal: a, operations: read, topicPrefix: }":         "topicPrefix has no value",
		"topics: [{name: q}]\nqueues: [{name: q, partitions: 2}]":          "stdin:2: topic q is already declared",
		"acls:\n- {principal: 'user:a', operations: read, topic: a}":       "principals are case-sensitive",
		"acls:\n- {principal: a, operations: read, topic: a, host: a.com}": "host names are not resolved",
	} {
		if _, err := loadText(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestAllMistakesAreReported(t *testing.T) {
	_, err := loadText("users:\n- nme: a\ntopics:\n- name: a\n  partitions: x\n")
	var lines []int
	for _, m := range mistakesIn(err) {
		lines = append(lines, m.at.line)
	}
	if !slices.Equal(lines, []int{2, 2, 5}) {
		t.Errorf("lines %v: %v", lines, err)
	}
}

func TestMistakesDoNotQuotePasswords(t *testing.T) {
	for _, password := range []string{"hunter2", "{hunter2}", "[hunter2]", "{env: hunter2}", "{file: hunter2}"} {
		_, err := loadText("users:\n- name: a\n  password: " + password)
		if err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("password: %s: %v", password, err)
		}
	}
}

func TestValuesAreReadAsWritten(t *testing.T) {
	m, err := loadText(`
x-defaults: &defaults {partitions: 1e3, replicationFactor: 3}
topics:
- <<: *defaults
  name: 007
  replicationFactor: 2
  configs:
    retention.ms: 6.048e+08
    segment.ms: 1.5h
    retention.bytes: 2GiB
    flush.ms: 9223372036854775807
    min.cleanable.dirty.ratio: 1
    cleanup.policy: [compact, delete]
    vendor.placement.rule: no
- name: no
users: [{name: 1e3, password: {env: PASSWORD}}]
`)
	if err != nil {
		t.Fatal(err)
	}
	got := append(m.topics[0].details(), m.topics[0].name, m.topics[1].name, m.users[0].name, m.users[0].password)
	want := []string{
		"partitions: 1000", "replicationFactor: 2", "retention.ms: 7d", "segment.ms: 90m", "retention.bytes: 2GiB",
		"flush.ms: 9223372036854775807", "min.cleanable.dirty.ratio: 1.0", "cleanup.policy: compact,delete",
		"vendor.placement.rule: no", "007", "no", "1e3", "hunter2",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestLoadDirectory(t *testing.T) {
	dir := t.TempDir()
	if _, err := Load(Sources{Paths: []string{dir}}); err == nil {
		t.Error("an empty directory was accepted")
	}
	for name, content := range map[string]string{
		"..data/a.yaml": "topics: [{name: a}]", // as in a mounted ConfigMap
		"team/b.YML":    "topics: [{name: b}]\nusers: [{name: b, password: {file: b.txt}}]",
		"team/b.txt":    "secret\r\n",
	} {
		path := filepath.Join(dir, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("..data/a.yaml", filepath.Join(dir, "a.yaml")); err != nil {
		t.Skip(err)
	}
	m, err := Load(Sources{Paths: []string{dir}, CreateTopics: "c:2:1:compact, d"})
	if err != nil || len(m.topics) != 4 || m.users[0].password != "secret" {
		t.Fatalf("%+v, %v", m, err)
	}
	got := strings.Join(m.topics[2].details(), ", ")
	if got != "partitions: 2, replicationFactor: 1, cleanup.policy: compact" {
		t.Error(got)
	}
}

func TestReplicationFactorDuringReassignment(t *testing.T) {
	moving := &existingTopic{Topic: new("t"), Partitions: []existingPartition{
		{Partition: 0, Replicas: []int32{1, 2}},
		{Partition: 1, Replicas: []int32{3, 1, 2}},
	}}
	if got := reassignments(nil).replicationOf(moving).Range(); got != "2-3" {
		t.Errorf("without reassignments: %s", got)
	}
	if got := (reassignments{{Topic: "t", Partition: 1}: 2}).replicationOf(moving).Range(); got != "2" {
		t.Errorf("with a reassignment: %s", got)
	}
}

func TestRepeatedMergesAreReadOnce(t *testing.T) {
	var err error
	allocations := testing.AllocsPerRun(1, func() { _, err = loadText("x-a: &a {<<: [*a, *a, *a]}\ntopics: [*a]") })
	if err == nil || allocations > 10_000 {
		t.Errorf("a cycle took %.0f allocations, with the error %v", allocations, err)
	}
	const diamond = "x-a: &a {name: t}\nx-b: &b {<<: *a}\nx-c: &c {<<: *a}\ntopics: [{<<: [*b, *c]}]"
	if _, err := loadText(diamond); err != nil {
		t.Error(err)
	}
}
