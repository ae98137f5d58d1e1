#!/usr/bin/env bash
# franz-go cannot log in with SCRAM if scram.Auth.Zid, the authorization ID, is set and the server
# follows RFC 5802.
#
# Versions: franz-go 1.22.2, with xdg-go/scram 1.4.1 as the server.
#
# Expected: the attribute c= of the client's final message is the base64 encoding of the header of its
# first message, including the authorization ID (RFC 5802, section 5.1).
#
# Observed: franz-go always sends c=biws, which encodes "n,,". The server rejects the right password:
#
#   Zid "": first message n,, final message c=biws: logged in
#   Zid "alice": first message n,a=alice, final message c=biws: rejected
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'EOF'
package main

import (
	"context"
	"fmt"
	"strings"

	franz "github.com/twmb/franz-go/pkg/sasl/scram"
	"github.com/xdg-go/scram"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func main() {
	stored := must(must(scram.SHA256.NewClient("alice", "secret", "")).GetStoredCredentialsWithError(scram.KeyFactors{Salt: "salt", Iters: 4096}))
	server := must(scram.SHA256.NewServer(func(string) (scram.StoredCredentials, error) { return stored, nil }))
	for _, zid := range []string{"", "alice"} {
		client, first, _ := franz.Auth{Zid: zid, User: "alice", Pass: "secret"}.AsSha256Mechanism().Authenticate(context.Background(), "")
		conversation := server.NewConversation()
		_, final, _ := client.Challenge([]byte(must(conversation.Step(string(first)))))
		outcome := "logged in"
		if _, err := conversation.Step(string(final)); err != nil {
			outcome = "rejected"
		}
		header, _, _ := strings.Cut(string(first), "n=")
		binding, _, _ := strings.Cut(string(final), ",")
		fmt.Printf("Zid %q: first message %s final message %s: %s\n", zid, header, binding, outcome)
	}
}
EOF
go mod init finding 2>/dev/null
go get github.com/twmb/franz-go/pkg/sasl/scram@v1.22.2 github.com/xdg-go/scram@v1.4.1 2>/dev/null
go run . | tee output
grep -qx 'Zid "": .* logged in' output
grep -qx 'Zid "alice": .* c=biws: rejected' output
