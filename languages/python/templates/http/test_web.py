import unittest

from web import app


class WebTest(unittest.TestCase):
    def test_greets_by_name(self):
        response = app.test_client().get("/hello/Ada")
        self.assertEqual(response.status_code, 200)
        self.assertEqual(response.text, "Hello, Ada!\n")
