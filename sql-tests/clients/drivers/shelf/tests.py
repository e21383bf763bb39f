"""Tests that `test --parallel` runs on clones of the test database."""

from django.db import connection
from django.test import TestCase

from .models import Author


class First(TestCase):
    def test_writes_to_a_clone(self):
        self.assertRegex(connection.settings_dict["NAME"], "test_django_[12]")
        Author.objects.create(name="Ann")
        self.assertEqual(Author.objects.count(), 1)


class Second(First):
    pass
