package redact

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestScrubberHidesSecrets(t *testing.T) {
	s := NewScrubber(SecretVariables([]string{
		"AWS_SECRET_ACCESS_KEY=wJalrSECRET/K7", "DB_PASSWORD=a\"b SECRET", "A_TOKEN=prefix-1", "B_TOKEN=prefix-1SECRET",
	}))
	for _, text := range []string{
		`signing failed for wJalrSECRET/K7`,
		`error="wrong: a\"b SECRET"`,
		`got prefix-1SECRET`,
		`sasl.jaas.config=org.Example required username="a" password="two SECRET";`,
		`x.PlainLoginModule required user_alice="SECRET";`,
		"KafkaServer {\n  x.PlainLoginModule required\n  user_bob=\"SECRET\"\n  password=\"SECRET\";\n};",
		`level=WARN msg="bad line: password=\"one SECRET\"" node=1`,
		`ssl.key.password = with spaces, SECRET`,
		`  clientSecret: SECRET`,
		`{"msg":"x","password": "SECRET","n":1}`,
		`{"msg":"{\"access_token\":\"SECRET\"}"}`,
		`env AWS_ACCESS_KEY_ID=SECRET AWS_SESSION_TOKEN=SECRET`,
		`the key AKIASECRET0123456789 is unknown`,
		`Get "https://user:SECRET@host/path": refused`,
		`s3://bucket/a?X-Amz-Signature=SECRET&x=1`,
		`sent Authorization: Bearer SECRET-0123456789abc`,
		`delegation.token.secret.key=SECRET`,
		`sasl.oauthbearer.assertion.private.key.passphrase=SECRET`,
		`Dec 27 10:00:00 host kafka[1]: 	ssl.key.password = SECRET`,
		`Dec 27 host kafka[1]: password: SECRET`,
		`2026-12-27T10:00:00.1Z password: SECRET`,
		`ssl.keystore.password SECRET`,
		"ssl.key.password=a\\\n  SECRET\\\n  SECRET\n",
		"- name: DB_PASSWORD\n  value: SECRET\n",
		`{'password': 'SECRET'}`,
		`curl -u admin:SECRET localhost`,
		`rejected eyJhbGciOi.SECRET.c2ln`,
		`moldau topic list --sasl-password SECRET`,
		"-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nSECRET\n-----END RSA PRIVATE KEY-----",
		`key="-----BEGIN PRIVATE KEY-----\nMIIE\nSECRET`,
	} {
		if got := s.Text(text); strings.Contains(got, "SECRET") {
			t.Errorf("%s\nbecomes %s", text, got)
		}
		document, err := json.Marshal([]string{text})
		if err != nil {
			t.Fatal(err)
		}
		if got := s.JSON(document); !json.Valid(got) || strings.Contains(string(got), "SECRET") {
			t.Errorf("%s\nbecomes %s", document, got)
		}
	}
}

func TestScrubberKeepsOrdinaryText(t *testing.T) {
	s := NewScrubber([]string{"kafka", ""})
	const text = `level=WARN msg="cannot fetch a token: connection refused" url=https://idp/token topic=kafka` + "\n" +
		"sasl.oauthbearer.token.endpoint.url=https://idp/token\nssl.keystore.location=/etc/keys/node.pem\n"
	if got := s.Text(text); got != text {
		t.Errorf("got %s", got)
	}
}

func TestJAASAccountWithEscapedQuote(t *testing.T) {
	for _, line := range []string{`user_alice="ab\"SECRET"`, `user_alice=\"ab\\\"SECRET\"`} {
		if got := NewScrubber(nil).Text(line); strings.Contains(got, "SECRET") {
			t.Errorf("%s became %s", line, got)
		}
	}
}
