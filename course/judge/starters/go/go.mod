module database

go 1.27
