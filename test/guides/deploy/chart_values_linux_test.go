package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/test/support/peers"
)

func helm(t *testing.T) string { return peers.Conda(t, "kubernetes-helm=4.2.0", "helm") }

// template renders the chart without a cluster, as Argo CD does. values is the text of a values file.
func template(t *testing.T, values string, flags ...string) (string, error) {
	file := filepath.Join(t.TempDir(), "values.yaml")
	must(t, os.WriteFile(file, []byte(values), 0o600))
	args := []string{
		"template", repositoryFile(t, "deploy/helm/moldau"), "--name-template", "moldau",
		"--set", "image.repository=moldau,image.tag=test", "-f", file,
	}
	out, err := exec.Command(helm(t), append(args, flags...)...).CombinedOutput()
	return string(out), err
}

func TestChartRejectsMistakes(t *testing.T) {
	for values, want := range map[string]string{
		"replicaCount: 5":                    "replicaCount",
		"persistence: {size: 10Gi}":          "persistence",
		"storage: {storageClass: fast}":      "storageClass",
		"storage: {size: 100m}":              "size",
		"resources: {request: {cpu: 1}}":     "request",
		"imagePullSecrets: [registry]":       "imagePullSecrets",
		"networkPolicy: {clients: [{}]}":     "clients",
		"storage:":                           "storage",
		"terminationGracePeriodSeconds:":     "terminationGracePeriodSeconds",
		"voters: 2":                          "voters",
		"replicas: 1":                        "set both to 1",
		"voters: 1":                          "voters=1 needs replicas=1",
		"external: {type: NodePort}":         "external.allowUnauthenticated",
		"{apply: {a: b}, applyConfigMap: c}": "either apply or applyConfigMap",

		"external: {type: LoadBalancer, host: a, allowUnauthenticated: true}": "must contain {index}",
		"{security: {secretName: a}, serviceMonitor: {enabled: true}}":        "serviceMonitor.secretName",

		"connectors: [{name: a, type: pg-sink, args: []}]": "the key dsn",
		"connectors: [{name: a, type: source, args: []}]":  "type",
		"connectors: [{name: a, type: pipeline}]":          "must have file",

		"{security: {secretName: a}, connectors: [{name: a, type: iceberg-sink, args: []}]}": "needs username",

		"config: {node: {id: 7}}":                          "derives node.id",
		"config: {log.dirs: /data}":                        "below /var/lib/moldau",
		"config: {log.dirs: /var/lib/moldau/../data}":      "below /var/lib/moldau",
		"config: {log.dirs: null}":                         "below /var/lib/moldau",
		"config: {log.retention.bytes: 9007199254740993}":  "put it in quotes",
		"config: {ssl: {key: {password: 1234}}}":           "MOLDAU_SSL_KEY_PASSWORD",
		"config: {a.url: 'https://me:secret@example.com'}": "into a Secret",
		"env: [{name: AWS_SECRET_ACCESS_KEY, value: a}]":   "secretKeyRef",
		"apply: {users: [{name: a, password: b}]}":         "{env: NAME}",

		`config: {listener.name.client.plain.sasl.jaas.config: 'M required user_a="b";'}`: "into a Secret",
		"env: [{name: AZURE_STORAGE_CONNECTION_STRING, value: 'AccountKey=a'}]":           "secretKeyRef",

		"terminationGracePeriodSeconds: 5":             "terminationGracePeriodSeconds",
		"config: {moldau.http.listener: ':8080'}":      "Services and probes",
		"config: {moldau.rest.listener: ':8082'}":      "rest.enabled",
		"networkPolicy: {extraEgress: [{port: 9000}]}": "extraEgress",

		"{networkPolicy: {enabled: true}, serviceMonitor: {enabled: true}}":             "networkPolicy.monitoring",
		"{env: [{name: A, value: b}], config: {ssl.key.password: $(A)}}":                "into a Secret",
		"{env: [{name: A, value: b}], apply: {users: [{name: c, password: {env: A}}]}}": "secretKeyRef",

		"external: {type: NodePort, allowUnauthenticated: true, loadBalancerSourceRanges: [a]}": "does not protect",
	} {
		if out, err := template(t, values); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: want an error with %q, got %v:\n%.400s", values, want, err, out)
		}
	}
}

func TestChartUpgradeMustChooseANetworkPolicy(t *testing.T) {
	if out, err := template(t, "", "--is-upgrade"); err == nil || !strings.Contains(out, "set networkPolicy.enabled") {
		t.Errorf("%v\n%.400s", err, out)
	}
}

func TestChartRejectsReleaseNamesThatNoServiceMayHave(t *testing.T) {
	for _, release := range []string{"kafka.prod", "1st"} {
		out, err := template(t, "", "--name-template", release)
		if err == nil || !strings.Contains(out, "set fullnameOverride") {
			t.Errorf("%s: %v\n%.400s", release, err, out)
		}
		out, err = template(t, "fullnameOverride: kafka", "--name-template", release)
		if err != nil {
			t.Errorf("%s with another name: %v\n%.400s", release, err, out)
		}
	}
}

func TestChartRejectsEveryPasswordKey(t *testing.T) {
	for _, key := range config.AllKeys(config.ScopeBroker) {
		isPublic := strings.Contains(key.Name, "certificate")
		if key.Type != config.TypePassword || isPublic {
			continue
		}
		out, err := template(t, "config: {"+key.Name+`: 'a:b password="c"'}`)
		if err == nil || !strings.Contains(out, "into a Secret") {
			t.Errorf("%s is accepted: %v", key.Name, err)
		}
	}
}

func TestChartRendersValues(t *testing.T) {
	const external = "external: {allowUnauthenticated: true, "
	const egress = "networkPolicy: {enabled: true, restrictEgress: true}"
	for _, c := range []struct{ values, flags, want, unwanted string }{
		{flags: "--set config.num.partitions=6", want: "--set=num.partitions=6"},
		{flags: "--set config.log.retention.ms=9007199254740993", want: "log.retention.ms=9007199254740993"},
		{values: "config: {log.retention.bytes: 107374182400}", want: "log.retention.bytes=107374182400"},
		{values: "config: {message.max.bytes: 1000000012}", want: "message.max.bytes=1000000012"},
		{values: "config: {log.flush.interval.ms: 9223372036854775807}", want: "ms=9223372036854775807"},
		{values: "config: {log: {cleanup.policy: [compact, delete]}}", want: "log.cleanup.policy=compact,delete"},
		{values: "config: {super.users: ['User:a', 'User:b']}", want: "super.users=User:a;User:b"},
		{values: "config: {auto.create.topics.enable: false}", want: "auto.create.topics.enable=false"},
		{values: "config: {moldau: {ready: {dns: {name: a}}}}", want: "dns.name=a", unwanted: "dns.name=moldau"},
		{values: "connectors: [{name: a, type: iceberg-sink, args: [], replicas: 0}]", want: "\n  replicas: 0\n"},
		{values: `connectors: [{name: a, type: pipeline, file: 'hooks: [{key: "\(.a)"}]'}]`, want: "targetPort: hooks"},
		{values: `connectors: [{name: a, type: pipeline, file: 'pipes: [{to: "\(.a)"}]'}]`, want: `\"\\(.a)\"`, unwanted: "targetPort: hooks"},
		{values: "voters: 3", want: "min.insync.replicas=2"},
		{values: "config: {moldau.ready.dns.name: null}", unwanted: "moldau.ready.dns.name"},
		{values: "config: {ssl.key.password: '${file:/a:b}'}", want: "ssl.key.password=${file:/a:b}"},
		{values: "config: {sasl.jaas.config: 'M required;'}", want: "sasl.jaas.config=M required;"},
		{values: "config: {broker.rack: a}", unwanted: "ClusterRole"},
		{values: "apply: {topics: [{name: a, configs: {retention.ms: 604800000}}]}", want: "604800000"},
		{values: "podLabels: {app.kubernetes.io/name: mine, tier: 1}", want: `tier: "1"`, unwanted: ": mine"},
		{values: "openShift: true", want: "runAsNonRoot", unwanted: "65532"},
		{flags: "--api-versions security.openshift.io/v1", want: "runAsNonRoot", unwanted: "65532"},
		{values: "podSecurityContext: {fsGroup: null}", want: "runAsUser", unwanted: "fsGroup:"},
		{flags: "--kube-version 1.29.0", unwanted: "ValidatingAdmissionPolicy"},
		{flags: "--kube-version 1.31.2-eks-7f9249a", want: "ValidatingAdmissionPolicy"},
		{flags: "--namespace a", want: "name: moldau.a\n", unwanted: ".default"},
		{values: "global: {imageRegistry: a}", want: "StatefulSet"},
		{values: "storage: {className: '-'}", want: `storageClassName: ""`},
		{values: "networkPolicy: {enabled: true, clients: []}", unwanted: "{port: 9092}"},
		{values: "networkPolicy: {enabled: true}", want: "[Ingress]", unwanted: "egress"},
		{want: "- {port: 9092}\n      from:\n        - podSelector: {}\n"},
		{want: "[{port: 9644}]\n      from:\n        - namespaceSelector: {}\n"},
		{values: "networkPolicy: {enabled: true}", unwanted: "[{port: 9644}]"},
		{values: "networkPolicy: {monitoring: []}", want: "NetworkPolicy", unwanted: "[{port: 9644}]"},
		{values: "config: {moldau.console.listener.name: CLIENT}", want: "NetworkPolicy", unwanted: "[{port: 9644}]"},
		{values: "env: [{name: MOLDAU_CONSOLE_LISTENER_NAME, value: CLIENT}]", unwanted: "[{port: 9644}]"},
		{values: "networkPolicy: {enabled: false}", flags: "--is-upgrade", unwanted: "NetworkPolicy"},
		{values: "networkPolicy: {enabled: true}", flags: "--is-upgrade", want: "NetworkPolicy"},
		{values: egress, want: "{port: 6443}"},
		{values: egress, want: `helm.sh/hook-weight: "-1"`},
		{values: egress, flags: "--set rack.enabled=false", want: "{port: 53,", unwanted: "6443"},
		{values: "stopped: true", want: "\n  replicas: 0\n", unwanted: `moldau/replicas: "0"`},
		{values: "serviceMonitor: {enabled: true}", want: "matchLabels:\n      moldau/metrics-of"},
		{values: "apply: {users: [{name: a}, {name: b, password: {file: /c}}]}", want: "StatefulSet"},
		{values: external + "type: LoadBalancer, host: 'k-{index}.a'}", want: "--external-host=k-$(POD_INDEX).a"},
		{values: external + "type: NodePort, podServiceAnnotations: {a: 'k-{index}'}}", want: "a: k-2"},
		{
			values: "{rack: {enabled: false}, scaleDownGuard: {admissionPolicy: false}, " +
				external + "type: NodePort, host: $(HOST_IP)}}",
			want:     "kind: Role",
			unwanted: "moldau.default",
		},
	} {
		out, err := template(t, c.values, strings.Fields(c.flags)...)
		hasUnwanted := c.unwanted != "" && strings.Contains(out, c.unwanted)
		if err != nil || !strings.Contains(out, c.want) || hasUnwanted {
			t.Errorf("%+v: %v\n%.400s", c, err, out)
		}
	}
}

// TestChartWithAllValues also shows that each of these values reaches the manifests.
func TestChartWithAllValues(t *testing.T) {
	values, err := os.ReadFile("testdata/all-values.yaml")
	must(t, err)
	out, err := template(t, string(values))
	must(t, err)
	for _, word := range regexp.MustCompile(`my-[a-z-]+`).FindAllString(string(values), -1) {
		if !strings.Contains(out, word) {
			t.Errorf("the manifests lack %s", word)
		}
	}
	validateManifests(t, out)
}
