module kload

go 1.24.0
