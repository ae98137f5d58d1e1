package peers

import (
	"fmt"
	"os"
	"path/filepath"
)

const avroVersion = "1.12.2"

// avroPOM is a Maven project that depends on Apache Avro.
const avroPOM = `<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>moldau.test</groupId>
  <artifactId>avro-class-path</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency><groupId>org.apache.avro</groupId><artifactId>avro</artifactId><version>` + avroVersion + `</version></dependency>
  </dependencies>
</project>
`

// AvroClassPath downloads Apache Avro if necessary and returns a class path with all its jars.
func AvroClassPath() (string, error) {
	if err := CheckPrerequisites(); err != nil {
		return "", err
	}
	dir, err := EnsureCached("avro-"+avroVersion, func(dir string) error {
		fmt.Fprintf(os.Stderr, "fetching Apache Avro %s from Maven Central into %s (once, 7 MB)\n", avroVersion, dir)
		return copyDependencies(avroPOM, dir)
	})
	if err != nil {
		return "", fmt.Errorf("get Apache Avro %s: %w", avroVersion, err)
	}
	return filepath.Join(dir, "*"), nil
}
