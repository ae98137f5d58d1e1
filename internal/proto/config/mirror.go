package config

import (
	"fmt"
	"regexp"
	"strings"
)

// mirrorConfigKey stands in the table for the keys of all mirrors.
const mirrorConfigKey = "moldau.mirror.name.config"

// mirrorName has no dots, underscores or capitals, so that an environment variable can name the key.
var mirrorName = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`)

// CheckMirrorName returns an error unless a mirror may have the name.
func CheckMirrorName(name string) error {
	if !mirrorName.MatchString(name) {
		return fmt.Errorf("the mirror name %q is invalid: use up to 63 lower-case letters, digits and hyphens",
			abbreviate(name))
	}
	return nil
}

// MirrorConfigKey returns the broker key that names the client properties file for a mirror's source.
func MirrorConfigKey(mirror string) string { return "moldau.mirror." + mirror + ".config" }

// mirrorOfKey returns the mirror for which key is the MirrorConfigKey.
func mirrorOfKey(key string) (mirror string, ok bool) {
	mirror = strings.TrimSuffix(strings.TrimPrefix(key, "moldau.mirror."), ".config")
	return mirror, key == MirrorConfigKey(mirror) && mirrorName.MatchString(mirror)
}

// MirrorConfigFile returns the file that the static config names for a mirror's source.
func MirrorConfigFile(static map[string]string, mirror string) (string, error) {
	file := strings.TrimSpace(static[MirrorConfigKey(mirror)])
	if file == "" {
		return "", fmt.Errorf("%s is not set; on every broker it must name a file with the client properties "+
			"for the source", MirrorConfigKey(mirror))
	}
	return file, nil
}

// LoadClientProperties is the function of that name, with the files and the environment of the node.
func (r *Resolver) LoadClientProperties(file []Setting) (map[string]string, error) {
	if r == nil {
		r = &Resolver{}
	}
	return LoadClientProperties(Sources{File: file, Environ: r.environ, Files: r.files})
}
