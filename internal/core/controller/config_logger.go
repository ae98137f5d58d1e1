package controller

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// rootLogger is the only logger of a node. Kafka's others are named after Java classes (C-39).
const rootLogger = "root"

// LogLevel is the severity from which a node logs. Its values are those of slog.Level, which core may
// not import.
type LogLevel int

// namedLevel is a log level under Kafka's name.
type namedLevel struct {
	name  string
	level LogLevel
}

// logLevels is in ascending order.
var logLevels = []namedLevel{
	{"TRACE", -8},
	{"DEBUG", -4},
	{"INFO", 0},
	{"WARN", 4},
	{"ERROR", 8},
	{"FATAL", 12},
}

// Loggers returns the levels by logger name of a node that logs from the given level on.
func Loggers(level LogLevel) map[string]string {
	name := logLevels[0].name
	for _, l := range logLevels {
		if l.level <= level {
			name = l.name
		}
	}
	return map[string]string{rootLogger: name}
}

// AlterLogger returns the log level that results from the changes to a broker logger resource. That is
// current if they are rejected.
func AlterLogger(
	current LogLevel, r kmsg.IncrementalAlterConfigsRequestResource, env Env,
) (LogLevel, kmsg.IncrementalAlterConfigsResponseResource) {
	result := kmsg.NewIncrementalAlterConfigsResponseResource()
	result.ResourceType = r.ResourceType
	result.ResourceName = r.ResourceName
	next, apiErr := alteredLevel(current, r, env)
	if apiErr != nil {
		result.ErrorCode = int16(apiErr.code)
		result.ErrorMessage = &apiErr.message
		return current, result
	}
	return next, result
}

func alteredLevel(level LogLevel, r kmsg.IncrementalAlterConfigsRequestResource, env Env) (LogLevel, *apiError) {
	if apiErr := checkLoggerResource(env, r.ResourceName); apiErr != nil {
		return 0, apiErr
	}
	for i, c := range r.Configs {
		isSet := c.Op == kmsg.IncrementalAlterConfigOpSet && c.Value != nil
		if !isSet && c.Op != kmsg.IncrementalAlterConfigOpDelete {
			return 0, apiErrorf(errcode.InvalidRequest, "the level of a logger can only be set")
		}
		named := slices.IndexFunc(logLevels, func(l namedLevel) bool { return isSet && l.name == *c.Value })
		switch {
		case c.Name != rootLogger:
			return 0, apiErrorf(errcode.InvalidConfig, "logger %.100q does not exist; the only logger is root", c.Name)
		case i > 0:
			return 0, apiErrorf(errcode.InvalidRequest, "the request changes the root logger twice")
		case !isSet:
			return 0, apiErrorf(errcode.InvalidRequest, "the level of the root logger cannot be deleted")
		case named < 0:
			return 0, apiErrorf(errcode.InvalidConfig,
				"%.100q is not a log level; use TRACE, DEBUG, INFO, WARN, ERROR or FATAL", *c.Value)
		}
		level = logLevels[named].level
	}
	return level, nil
}

// checkLoggerResource rejects the name of a broker logger resource unless it is this node's ID.
func checkLoggerResource(env Env, name string) *apiError {
	if name == "" {
		return apiErrorf(errcode.InvalidRequest, "a broker logger resource requires a broker ID as its name")
	}
	return checkBroker(env, name)
}
