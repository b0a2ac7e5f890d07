import unittest

from web import app


class WebTest(unittest.TestCase):
    def test_refuses_a_blank_note(self) -> None:
        self.assertEqual(app.test_client().post("/", data=" ").status_code, 400)
