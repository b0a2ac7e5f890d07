package main

import (
	"errors"
	"os"
	"time"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
)

type Author struct {
	gorm.Model
	Name     string `gorm:"uniqueIndex"`
	IsActive bool
	Articles []Article
}

type Article struct {
	gorm.Model
	AuthorID    uint
	Cover       []byte
	PublishedAt *time.Time
}

var dialects = map[string]gorm.Dialector{"gorm postgres": postgres.Open(os.Getenv("DATABASE_URL"))}

func keepsArticles(dialect gorm.Dialector) bool {
	db := must(gorm.Open(dialect, &gorm.Config{TranslateError: true, Logger: logger.Discard}))
	defer must(db.DB()).Close()
	check(db.Migrator().DropTable(&Article{}, &Author{}))
	// The second migration reads the schema.
	for range 2 {
		check(db.AutoMigrate(&Author{}, &Article{}))
	}
	published := time.Date(2024, 2, 29, 7, 8, 9, 123456000, time.FixedZone("CET", 3600))
	articles := []Article{{Cover: []byte{0, 255}, PublishedAt: &published}, {}, {}}
	check(db.Create(&Author{Name: "Ada", IsActive: true, Articles: articles}).Error)
	check(db.Delete(&Article{}, 3).Error)
	duplicate := db.Transaction(func(tx *gorm.DB) error {
		check(tx.Delete(&Article{}, 2).Error)
		return tx.Create(&Author{Name: "Ada"}).Error
	})
	var found Author
	inOrder := func(db *gorm.DB) *gorm.DB { return db.Order("id") }
	check(db.Preload("Articles", inOrder).First(&found, "created_at <= ?", time.Now()).Error)
	return found.IsActive && time.Since(found.CreatedAt).Abs() < time.Hour && len(found.Articles) == 2 &&
		found.Articles[0].PublishedAt.Equal(published) && string(found.Articles[0].Cover) == "\x00\xff" &&
		found.Articles[1].PublishedAt == nil && errors.Is(duplicate, gorm.ErrDuplicatedKey)
}
