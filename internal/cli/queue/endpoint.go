package queue

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/queue/worker"
	"github.com/moldau/moldau/internal/config"
)

var headerLine = regexp.MustCompile(`^([\w.-]+):[ \t]*([^\x00-\x1f\x7f]*)$`)

// parseEndpoint reads --post and --header. Its errors repeat no value, which may be a secret.
func parseEndpoint(address string, headers []string) (*worker.Endpoint, error) {
	if path, isFile := strings.CutPrefix(address, "@"); isFile {
		content, err := command.ReadLimited(path)
		if err != nil {
			return nil, err
		}
		address = strings.TrimSpace(config.DecodeByteOrderMark(content))
	}
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return nil, command.Usagef("--post needs a URL such as https://host/path, or @FILE with one")
	}
	e := &worker.Endpoint{URL: u, Header: http.Header{}}
	for _, text := range headers {
		lines := []string{text}
		if path, isFile := strings.CutPrefix(text, "@"); isFile {
			content, err := command.ReadLimited(path)
			if err != nil {
				return nil, err
			}
			lines = strings.Split(config.DecodeByteOrderMark(content), "\n")
		}
		for _, line := range lines {
			parts := headerLine.FindStringSubmatch(strings.TrimSpace(line))
			if parts != nil {
				e.Header.Add(parts[1], parts[2])
			} else if strings.TrimSpace(line) != "" {
				return nil, command.Usagef("--header needs 'Name: value', or @FILE with such lines")
			}
		}
	}
	return e, nil
}
