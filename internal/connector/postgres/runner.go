package postgres

import "github.com/moldau/moldau/internal/connector"

// Runner runs one copy (process) of a source or sink of one database.
type Runner struct {
	*connector.Runner
	Database *Database
}
