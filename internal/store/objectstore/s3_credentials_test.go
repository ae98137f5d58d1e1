package objectstore

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/moldau/moldau/internal/kit/env"
)

// serveAWSLogins imitates all credential services. An access key is named after its service.
func serveAWSLogins(w http.ResponseWriter, r *http.Request) {
	const json = `{"Code":"Success","AccessKeyId":%q,"SecretAccessKey":"s","Token":"t","Expiration":%q}`
	expiry := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	switch action := r.FormValue("Action"); {
	case strings.HasPrefix(r.URL.Path, "/down"):
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.FormValue("RoleArn") == "denied":
		w.WriteHeader(http.StatusForbidden)
	case action != "":
		fmt.Fprintf(w, `<%sResponse><%[1]sResult><Credentials><AccessKeyId>%[1]s</AccessKeyId>`+
			`<SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>%s</Expiration>`+
			`</Credentials></%[1]sResult></%[1]sResponse>`, action, expiry)
	case r.URL.Path == "/task":
		fmt.Fprintf(w, json, "container", expiry)
	case strings.HasSuffix(r.URL.Path, "/role"):
		fmt.Fprintf(w, json, "instance", expiry)
	default: // the session token or the list of roles
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
		fmt.Fprint(w, "role")
	}
}

func writeTempFile(t *testing.T, text string) string {
	name := t.TempDir() + "/file"
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestAWSCredentials(t *testing.T) {
	if testing.Short() {
		t.Skip("the SDK pauses between its attempts")
	}
	server := httptest.NewServer(http.HandlerFunc(serveAWSLogins))
	defer server.Close()
	config := func(text string) string { return "AWS_CONFIG_FILE=" + writeTempFile(t, "[default]\n"+text) }
	const keys = "[%s]\naws_access_key_id=%[1]s\naws_secret_access_key=s\n"
	var (
		files     = "AWS_SHARED_CREDENTIALS_FILE=" + writeTempFile(t, fmt.Sprintf(keys, "default")+fmt.Sprintf(keys, "other"))
		web       = "AWS_WEB_IDENTITY_TOKEN_FILE=" + writeTempFile(t, "token")
		container = "AWS_CONTAINER_CREDENTIALS_FULL_URI=" + server.URL
		role      = "credential_source=Ec2InstanceMetadata\nrole_arn="
	)
	for name, c := range map[string]struct {
		variables []string
		key       string
		err       error
	}{
		"environment":       {append([]string{web, files}, staticKeys...), "env", nil},
		"web identity":      {[]string{web, files}, "AssumeRoleWithWebIdentity", nil},
		"default profile":   {[]string{files, container + "/task"}, "default", nil},
		"named profile":     {[]string{files, "AWS_PROFILE=other"}, "other", nil},
		"role of a profile": {[]string{config(role + "writer")}, "AssumeRole", nil},
		"container":         {[]string{container + "/task"}, "container", nil},
		"instance":          {[]string{config("region=us-east-1")}, "instance", nil},
		"no home":           {[]string{"HOME=", container + "/task"}, "container", nil},
		"denied role":       {[]string{config(role + "denied")}, "", ErrCredentials},
		"no secret":         {[]string{staticKeys[0], files}, "", ErrCredentials},
		"unknown profile":   {[]string{files, "AWS_PROFILE=typo"}, "", ErrCredentials},
		"no token file":     {[]string{web + "-absent", files}, "", ErrCredentials},
		"invalid process":   {[]string{config("credential_process=echo " + secret)}, "", ErrCredentials},
		"container down":    {[]string{container + "/down"}, "", ErrUnavailable},
		"STS down":          {[]string{web, "AWS_ENDPOINT_URL_STS=" + server.URL + "/down"}, "", ErrUnavailable},
		"metadata disabled": {[]string{"AWS_EC2_METADATA_DISABLED=true"}, "", ErrCredentials},
		"not on EC2":        {[]string{"AWS_EC2_METADATA_SERVICE_ENDPOINT=http://127.0.0.1:0"}, "", ErrCredentials},
	} {
		t.Run(name, func(t *testing.T) {
			setCloudVariables(t, append([]string{
				"AWS_EC2_METADATA_SERVICE_ENDPOINT=" + server.URL, "AWS_ENDPOINT_URL_STS=" + server.URL, "AWS_ROLE_ARN=a",
			}, c.variables...))
			got, err := newAWSCredentials(env.Real().Clock, Options{}).Retrieve()
			expectError(t, err, c.err)
			if got.AccessKeyID != c.key {
				t.Errorf("got the key %q, want %q", got.AccessKeyID, c.key)
			}
		})
	}
}

func TestS3ReadsAReplacedCredentialsFile(t *testing.T) {
	const profile = "[default]\naws_secret_access_key=s\naws_access_key_id="
	file := writeTempFile(t, profile+"old")
	handler := func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.Header.Get("Authorization"), "Credential=new/") {
			s3Error(403, "InvalidAccessKeyId")(w, r)
			return
		}
		serveContent(w, r)
	}
	withServer(t, []string{"AWS_SHARED_CREDENTIALS_FILE=" + file}, handler, func(t *testing.T, s *S3, _ *pipeNet) {
		_, err := s.Stat(t.Context(), "key")
		expectError(t, err, ErrCredentials)
		expectError(t, os.WriteFile(file, []byte(profile+"new"), 0o600), nil)
		time.Sleep(staticRefreshInterval)
		_, err = s.Stat(t.Context(), "key")
		expectError(t, err, nil)
	})
}

// Credentials are refreshed early, and bridge an outage of their service until they expire.
func TestCredentialRefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fetches int
		var outage error
		cache := newCredentialCache(env.Real().Clock, func(context.Context) (int, time.Time, error) {
			fetches++
			return fetches, time.Now().Add(time.Hour), outage
		})
		for i, step := range []struct {
			pause  time.Duration
			outage error
			want   int // the number of the fetch, or 0 for an error
		}{
			{want: 1},
			{pause: 29 * time.Minute, want: 1},
			{pause: time.Minute, want: 2},
			{pause: time.Hour - 2*time.Second, outage: ErrUnavailable, want: 2},
			{pause: time.Second, want: 2},
			{pause: time.Second, outage: ErrUnavailable},
			{want: 5},
		} {
			time.Sleep(step.pause)
			outage = step.outage
			got, err := cache.get(t.Context())
			if err != nil {
				got = 0
			}
			if got != step.want {
				t.Errorf("step %d: got %d, %v; want %d", i, got, err, step.want)
			}
		}
	})
}

func TestHungLoginDelaysNoRequestsWithValidCredentials(t *testing.T) {
	withServer(t, staticKeys, serveContent, func(t *testing.T, s *S3, _ *pipeNet) {
		const hang = 20 * time.Second
		var fetches atomic.Int64
		s.credentials.cache.fetch = func(context.Context) (aws.Credentials, time.Time, error) {
			if fetches.Add(1) > 1 {
				time.Sleep(hang)
			}
			return aws.Credentials{AccessKeyID: "key", SecretAccessKey: "s"}, time.Now().Add(2 * time.Minute), nil
		}
		var waited time.Duration
		for range 130 { // beyond the end of the first credentials
			start := time.Now()
			_, err := s.Stat(t.Context(), "key")
			expectError(t, err, nil)
			waited += time.Since(start)
			time.Sleep(time.Second)
		}
		if waited > refreshWaitMax || fetches.Load() != 2 {
			t.Errorf("the requests waited %v for %d logins", waited, fetches.Load())
		}
	})
}
