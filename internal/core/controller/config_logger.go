package controller

import (
	"log/slog"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// rootLogger is the only logger of a node. Kafka's others are named after Java classes (C-39).
const rootLogger = "root"

// logLevel is a level of a logger under Kafka's name.
type logLevel struct {
	name  string
	level slog.Level
}

// logLevels is in ascending order.
var logLevels = []logLevel{
	{"TRACE", slog.LevelDebug - 4},
	{"DEBUG", slog.LevelDebug},
	{"INFO", slog.LevelInfo},
	{"WARN", slog.LevelWarn},
	{"ERROR", slog.LevelError},
	{"FATAL", slog.LevelError + 4},
}

// Loggers returns the levels by logger name of a node that logs from the given level on.
func Loggers(level slog.Level) map[string]string {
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
	current slog.Level, r kmsg.IncrementalAlterConfigsRequestResource, env Env,
) (slog.Level, kmsg.IncrementalAlterConfigsResponseResource) {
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

func alteredLevel(level slog.Level, r kmsg.IncrementalAlterConfigsRequestResource, env Env) (slog.Level, *apiError) {
	if apiErr := checkLoggerResource(env, r.ResourceName); apiErr != nil {
		return 0, apiErr
	}
	for i, c := range r.Configs {
		isSet := c.Op == kmsg.IncrementalAlterConfigOpSet && c.Value != nil
		if !isSet && c.Op != kmsg.IncrementalAlterConfigOpDelete {
			return 0, apiErrorf(errcode.InvalidRequest, "the level of a logger can only be set")
		}
		named := slices.IndexFunc(logLevels, func(l logLevel) bool { return isSet && l.name == *c.Value })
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
