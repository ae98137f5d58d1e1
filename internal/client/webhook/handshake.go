package webhook

import (
	"bytes"
	"encoding/json/v2"
	"net/http"
)

// SlackChallenge returns the response to the request with which Slack verifies a URL, and nil for any other.
func SlackChallenge(header http.Header, body []byte) []byte {
	const kind = "url_verification"
	if header.Get(slackSignature) == "" || !bytes.Contains(body, []byte(kind)) {
		return nil
	}
	var request struct {
		Type      string `json:"type"`
		Challenge string `json:"challenge"`
	}
	if json.Unmarshal(body, &request) != nil || request.Type != kind {
		return nil
	}
	response, _ := json.Marshal(map[string]string{"challenge": request.Challenge}) // it was valid JSON
	return response
}

// AllowCloudEvents sets the headers that answer the OPTIONS request of a sender of CloudEvents (HTTP 1.1 Web
// Hooks for Event Delivery, 4.2). They grant a browser nothing.
func AllowCloudEvents(response, request http.Header) {
	if origin := request.Get("WebHook-Request-Origin"); origin != "" {
		response.Set("WebHook-Allowed-Origin", origin)
		response.Set("WebHook-Allowed-Rate", "*")
	}
}
