module start

go 1.27

require github.com/testcontainers/testcontainers-go/modules/kafka v0.45.0
