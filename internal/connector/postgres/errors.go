package postgres

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/moldau/moldau/internal/connector"
)

// IsPermanent reports whether a retry cannot help: err is from connector.Stopf, or PostgreSQL or
// Kafka has denied a login or a right.
func IsPermanent(err error) bool {
	switch SQLState(err) {
	case "28000", "28P01", "3D000", "42501": // login, password, unknown database, missing right
		return true
	}
	return connector.IsPermanent(err)
}

// SQLState returns the five-character code of an error of the server, or "" for any other error.
func SQLState(err error) string {
	if failed, ok := errors.AsType[*pgconn.PgError](err); ok {
		return failed.Code
	}
	return ""
}

// Finding is a precondition of a connector that does not hold.
type Finding struct {
	Problem   string `json:"problem"`
	Remedy    string `json:"remedy,omitempty"` // what to do besides running SQL
	SQL       string `json:"sql,omitempty"`    // statements that fix the problem, each with its semicolon
	IsWarning bool   `json:"warning,omitempty"`
}

// Fix returns the SQL and the remedy.
func (f Finding) Fix() string { return strings.TrimSpace(f.SQL + " " + f.Remedy) }

// Findings is the result of checking all preconditions.
type Findings []Finding

// Err returns a permanent error with the problems and their remedies, or nil if all are warnings.
func (f Findings) Err() error {
	var problems, remedies []string
	for _, finding := range f {
		if !finding.IsWarning {
			problems = append(problems, finding.Problem)
			remedies = append(remedies, finding.Fix())
		}
	}
	if len(problems) == 0 {
		return nil
	}
	const hintIndent = "        " // as wide as the "  hint: " that is printed before the first remedy
	return connector.Stopf(strings.Join(remedies, "\n"+hintIndent), "%s", strings.Join(problems, "; "))
}
