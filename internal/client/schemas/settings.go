package schemas

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
)

// Settings are the config and the mode of a scope: a subject, a context such as ":.staging:", or ""
// for the registry. In a change, the fields that are empty stay as they are.
type Settings struct {
	Level  string  `json:"compatibility,omitempty"`
	Policy string  `json:"compatibilityPolicy,omitempty"`
	Alias  *string `json:"alias,omitempty"`
	Mode   string  `json:"mode,omitempty"` // empty if the registry has no modes
	// ValidateNewSchemas, if false, accepts schemas with defects.
	ValidateNewSchemas *bool `json:"validateNewSchemas,omitempty"`
}

// Settings returns the settings that apply to a scope, including the inherited ones.
func (c *Client) Settings(ctx context.Context, scope string) (Settings, error) {
	var found struct {
		Settings
		// The REST API reports the level under another name than it accepts in a change.
		ReportedLevel string `json:"compatibilityLevel"`
	}
	path := pathSegment(scope) + "?defaultToGlobal=true"
	if err := c.get(ctx, "/config"+path, &found); err != nil {
		return Settings{}, err
	}
	if err := c.get(ctx, "/mode"+path, &found); err != nil && !isAbsent(err) {
		return Settings{}, err
	}
	found.Level = found.ReportedLevel
	found.Policy = cmp.Or(found.Policy, "STRICT") // the default
	return found.Settings, nil
}

// ChangeSettings changes the settings of a scope. force allows the mode IMPORT where schemas exist.
func (c *Client) ChangeSettings(ctx context.Context, scope string, change Settings, force bool) error {
	mode := change.Mode
	change.Mode = ""
	setConfig := func() error {
		if change == (Settings{}) {
			return nil
		}
		return c.change(ctx, http.MethodPut, "/config"+pathSegment(scope), change, new(any))
	}
	setMode := func() error {
		if mode == "" {
			return nil
		}
		path := fmt.Sprintf("/mode%s?force=%t", pathSegment(scope), force)
		return c.change(ctx, http.MethodPut, path, modeBody{mode}, new(any))
	}
	first, second := setMode, setConfig
	if strings.HasPrefix(mode, readOnlyMode) { // a read-only scope rejects a config
		first, second = second, first
	}
	if err := first(); err != nil {
		return err
	}
	return second()
}

// ResetSettings removes the mode and the whole config of a scope, which then inherits them.
func (c *Client) ResetSettings(ctx context.Context, scope string) error {
	for _, path := range []string{"/mode", "/config"} {
		err := c.change(ctx, http.MethodDelete, path+pathSegment(scope), nil, new(any))
		if err != nil && statusOf(err) != http.StatusNotFound {
			return err
		}
	}
	return nil
}

// IsNew reports whether the registry says that a subject has no versions, other than deleted ones.
func (c *Client) IsNew(ctx context.Context, subject string) bool {
	_, err := c.Version(ctx, subject, Latest)
	return statusOf(err) == http.StatusNotFound
}
