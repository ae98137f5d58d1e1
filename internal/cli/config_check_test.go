package cli

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/config"
)

func writeConfigFile(t *testing.T, path, content string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const providerSettings = `config.providers=env,file,dir,vault
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.env.param.allowlist.pattern=APP_.*|ZONE
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.file.param.allowed.paths=/does/not/exist,ROOT/allowed
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.dir.param.allowed.paths=ROOT/allowed
config.providers.vault.class=com.example.VaultProvider
config.providers.vault.param.token=hunter2
`

func TestConfigProviders(t *testing.T) {
	root := t.TempDir()
	writeConfigFile(t, root+"/allowed/a.properties", "rack=old\nrack=from file\n")
	writeConfigFile(t, root+"/allowed/broken.properties", `rack=\uhunter2`)
	writeConfigFile(t, root+"/allowed/zone", "from directory\n")
	writeConfigFile(t, root+"/allowed-not/a.properties", "rack=hunter2")
	if err := os.Symlink(root+"/allowed-not", root+"/allowed/link"); err != nil {
		t.Fatal(err)
	}
	env := command.Environ{"APP_A=old", "APP_A=a", "APP_NESTED=${env:APP_A}", "ZONE=z", "ZONE_KEY=hunter2"}
	for _, c := range []struct{ value, want, err string }{
		{value: "${env:APP_A}-${env:ZONE}/$x", want: "a-z/$x"},
		{value: "${env:APP_NESTED}", want: "${env:APP_A}"},
		{value: "${file:ROOT/allowed/a.properties:rack}", want: "from file"},
		{value: "${dir:ROOT/allowed:zone}", want: "from directory"},
		{value: "${env:APP_MISSING}", err: "the variable is not set"},
		{value: "${env:ZONE_KEY}", err: "allowlist.pattern"},
		{value: "${env:APP_A:-default}", err: "without a path or a default"},
		{value: "${APP_A}", want: "${APP_A}"},
		{value: "${other:APP_A}", want: "${other:APP_A}"},
		{value: "${vault:a:b}", err: "com.example.VaultProvider is not supported"},
		{value: "${file:rack}", err: "of the form"},
		{value: "${file:ROOT/allowed/a.properties:other}", err: "does not have this key"},
		{value: "${file:ROOT/allowed/missing:rack}", err: "no such file"},
		{value: "${file:ROOT/allowed/broken.properties:rack}", err: "not a valid properties file"},
		{value: "${file:ROOT/allowed-not/a.properties:rack}", err: "outside"},
		{value: "${file:ROOT/allowed/../allowed-not/a.properties:rack}", err: "outside"},
		{value: "${file:ROOT/allowed/link/a.properties:rack}", err: "outside"},
		{value: "${dir:ROOT/allowed-not:a.properties}", err: "outside"},
		{value: "${dir:ROOT/allowed:../allowed-not/a.properties}", err: "directly in the directory"},
		{value: "${dir:ROOT/allowed:link/a.properties}", err: "directly in the directory"},
	} {
		content := strings.ReplaceAll(providerSettings+"broker.rack="+c.value, "ROOT", root)
		sources, err := (&command.ConfigFlags{File: writeConfigFile(t, root+"/server.properties", content)}).Sources(env)
		if err != nil {
			t.Fatal(err)
		}
		settings, err := config.Load(sources)
		if (err == nil) != (c.err == "") ||
			(err != nil && (!strings.Contains(err.Error(), c.err) || strings.Contains(err.Error(), "hunt"))) {
			t.Errorf("%s: got error %v, want %q and no secret", c.value, err, c.err)
		}
		got := strings.TrimSpace(settings.Static()["broker.rack"])
		if got != c.want || len(settings.UnknownKeys()) > 0 {
			t.Errorf("%s: got %q, want %q; unknown keys: %q", c.value, got, c.want, settings.UnknownKeys())
		}
	}
}

func TestConfigCheckPrintsNoSecrets(t *testing.T) {
	file := writeConfigFile(t, t.TempDir()+"/server.properties", providerSettings+`broker.rack=${env:APP_SECRET}
num.partitions=${env:APP_SECRET}
listeners=${env:APP_SECRET}
ssl.key.password=${env:APP_SECRET}
ssl.keystore.password=${hunter2}
listener.name.a.plain.sasl.jaas.config=hunter2
custom.password=hunter2`)
	s := newShell(t, "APP_SECRET=hunter2")
	for _, command := range []string{"config check", "config check -o json", "serve"} {
		r := s.run("", append(strings.Fields(command), "--config", file)...)
		out := r.stdout + r.stderr
		if r.code == exitOK || strings.Contains(out, "hunter2") ||
			!strings.Contains(out, "num.partitions=${env:APP_SECRET}") {
			t.Errorf("%s: exit code %d:\n%s", command, r.code, out)
		}
	}
}

// The directory provider yields the content of a file, which is easily mistaken for its path.
func TestKeyInThePlaceOfItsPathIsNotPrinted(t *testing.T) {
	root := t.TempDir()
	writeConfigFile(t, root+"/allowed/tls.key", "s3cret")
	content := providerSettings + `listeners=SSL://127.0.0.1:0
security.inter.broker.protocol=SSL
log.dirs=ROOT/data
ssl.keystore.location=${dir:ROOT/allowed:tls.key}`
	file := writeConfigFile(t, root+"/server.properties", strings.ReplaceAll(content, "ROOT", root))
	for _, command := range []string{"config check", "serve"} {
		r := newShell(t).run("", append(strings.Fields(command), "--config", file)...)
		if out := r.stdout + r.stderr; strings.Contains(out, "s3cret") || !strings.Contains(out, "the path of a file") {
			t.Errorf("%s:\n%s", command, out)
		}
	}
}

func TestConfigCheck(t *testing.T) {
	file := writeConfigFile(t, t.TempDir()+"/server.properties", "log.dirs=/data\nnum.io.threads=4\n")
	out := newShell(t).mustRun("", "config", "check", "--config", file)
	if !strings.Contains(out, "warning: "+file+":2: num.io.threads") ||
		!strings.HasSuffix(out, "the configuration is valid\n") {
		t.Errorf("a valid configuration:\n%s", out)
	}
	r := newShell(t, "KAFKA_NUM_PARTITON=3", "KAFKA_LOG_DIRS=/volume").
		run("", "config", "check", "--config", file, "--set", "authorizer.class.name=a.B", "-o", "json")
	type setting struct{ Key, Value, Source string }
	var report struct {
		Valid    bool
		Errors   []string
		Settings []setting
	}
	if err := json.Unmarshal([]byte(r.stdout), &report); err != nil {
		t.Fatal(err, r)
	}
	if r.code != exitFailed || report.Valid || len(report.Errors) != 2 ||
		!strings.Contains(report.Errors[0], "did you mean num.partitions?") ||
		!strings.Contains(report.Errors[1], "authorizer.class.name") ||
		!slices.Contains(report.Settings, setting{"log.dirs", "/volume", "environment KAFKA_LOG_DIRS"}) {
		t.Errorf("exit code %d, report %+v", r.code, report)
	}
}

func TestConfigCheckSaysWhatItSkipped(t *testing.T) {
	for partitions, skipped := range map[string]bool{"3": false, "three": true} {
		r := newShell(t, "KAFKA_AUTHORIZER_CLASS_NAME=a.B", "KAFKA_NUM_PARTITIONS="+partitions).run("",
			"config", "check")
		if r.code != exitFailed || strings.Contains(r.stdout, "were not checked") != skipped {
			t.Errorf("num.partitions=%s: %+v", partitions, r)
		}
	}
}

// cancelOnWrite stops the broker as soon as it prints its ready line.
type cancelOnWrite struct {
	strings.Builder
	cancel context.CancelFunc
}

func (w *cancelOnWrite) Write(p []byte) (int, error) {
	w.cancel()
	return w.Builder.Write(p)
}

func TestServeInContainerEnvironment(t *testing.T) {
	dir := t.TempDir()
	serve := func(clusterID string) result {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		stdout := &cancelOnWrite{cancel: cancel}
		var stderr strings.Builder
		code := Run(ctx, "", []string{"serve"}, []string{
			"KAFKA_CONFIG_PROVIDERS=env",
			"KAFKA_CONFIG_PROVIDERS_ENV_CLASS=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
			"KAFKA_LOG_DIRS=${env:DATA}", "DATA=" + dir, "KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:0",
			"MOLDAU_HTTP_LISTENER=", "GOGC=100",
			"MOLDAU_PORT=tcp://10.0.0.7:9092", "KAFKA_NUM_PARTITON=3", "CLUSTER_ID=" + clusterID,
		}, strings.NewReader(""), stdout, &stderr)
		return result{code, stdout.String(), stderr.String()}
	}
	for _, clusterID := range []string{"first", "first", ""} {
		if r := serve(clusterID); r.code != exitOK || !strings.Contains(r.stdout, "data "+dir+"  cluster first") ||
			!strings.Contains(r.stderr, "did you mean num.partitions?") {
			t.Fatalf("CLUSTER_ID=%s: %+v", clusterID, r)
		}
	}
	r := serve("second")
	if r.code != exitFailed || !strings.Contains(r.stderr, "belongs to cluster first, but CLUSTER_ID") {
		t.Errorf("another cluster id: %+v", r)
	}
}
