module database

go 1.19
